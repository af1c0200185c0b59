//! Join tokens, which a new node uses to get its certificate from the cluster.
//!
//! The CA holder signs the certificate, seals it with its private key into a bundle, and stores that in the cluster. The token
//! holds the CAs to trust, the secret for fetching the bundle, and the key that decrypts it (ChaCha20-Poly1305, RFC 8439).
//! Invariants: the cluster never learns the decryption key; a token is useless once its bundle is no longer served.

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{Random, SystemRandom, generate};

use crate::authority::IssuedCertificate;
use crate::error::Error;
use crate::identity::certificates;
use crate::pem_file::{self, PUBLIC};

/// The token prefix.
const PREFIX: &str = "covey_join_";
/// Separates the parts of a token.
const PART_SEPARATOR: &str = ".";
/// Separates the certificate and key in a bundle. It never occurs in PEM.
const BUNDLE_SEPARATOR: char = '\0';
/// Each key seals only one bundle, so a fixed nonce is safe.
const NONCE: [u8; NONCE_LEN] = [0; NONCE_LEN];
/// Input bytes per PEM line.
const PEM_LINE_BYTES: usize = 48;

/// A join token. Only [`Invitation::reveal`] prints it.
#[derive(Clone, PartialEq, Eq)]
pub struct Invitation {
    secret: [u8; 32],
    key: [u8; 32],
    /// The cluster's trusted CA certificates, in DER.
    cas: Vec<Vec<u8>>,
}

impl Invitation {
    /// Creates a token for the cluster that trusts the CAs in `ca`, and the sealed bundle with the node's certificate.
    ///
    /// # Errors
    /// When the file has no certificate.
    pub fn create(ca: &Path, signed: &IssuedCertificate) -> Result<(Self, Vec<u8>), Error> {
        let random = || {
            generate(&SystemRandom::new())
                .map(Random::expose)
                .map_err(|_| Error::SealedBundle)
        };
        let invitation = Self {
            secret: random()?,
            key: random()?,
            cas: certificates(ca)?.iter().map(|der| der.to_vec()).collect(),
        };
        let mut bundle = format!("{}{BUNDLE_SEPARATOR}{}", signed.certificate, signed.key).into_bytes();
        let nonce = Nonce::assume_unique_for_key(NONCE);
        let sealed = invitation
            .cipher()
            .seal_in_place_append_tag(nonce, Aad::empty(), &mut bundle);
        sealed.map_err(|_| Error::SealedBundle)?;
        Ok((invitation, bundle))
    }

    /// Whether a token has the join token prefix.
    pub fn has_prefix(token: &str) -> bool {
        token.starts_with(PREFIX)
    }

    /// The token string to start the node with.
    pub fn reveal(&self) -> String {
        let parts = [&self.secret[..], &self.key[..]].into_iter();
        let parts = parts.chain(self.cas.iter().map(Vec::as_slice));
        let parts: Vec<String> = parts.map(|part| URL_SAFE_NO_PAD.encode(part)).collect();
        format!("{PREFIX}{}", parts.join(PART_SEPARATOR))
    }

    /// The secret of the API token that fetches the bundle.
    pub fn secret(&self) -> [u8; 32] {
        self.secret
    }

    /// Writes the CA certificates to a file.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn write_ca_bundle(&self, ca: &Path) -> Result<(), Error> {
        let mut text = String::new();
        for der in &self.cas {
            text.push_str("-----BEGIN CERTIFICATE-----\n");
            for line in der.chunks(PEM_LINE_BYTES) {
                STANDARD.encode_string(line, &mut text);
                text.push('\n');
            }
            text.push_str("-----END CERTIFICATE-----\n");
        }
        pem_file::write(ca, &text, PUBLIC)
    }

    /// Decrypts the certificate and key in a bundle.
    ///
    /// # Errors
    /// When it was sealed for another token or has been modified.
    pub fn open(&self, mut bundle: Vec<u8>) -> Result<IssuedCertificate, Error> {
        let nonce = Nonce::assume_unique_for_key(NONCE);
        let opened = self.cipher().open_in_place(nonce, Aad::empty(), &mut bundle);
        let text = opened.ok().and_then(|bytes| str::from_utf8(bytes).ok());
        let (certificate, key) = text
            .and_then(|text| text.split_once(BUNDLE_SEPARATOR))
            .ok_or(Error::SealedBundle)?;
        Ok(IssuedCertificate {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
        })
    }

    fn cipher(&self) -> LessSafeKey {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &self.key);
        LessSafeKey::new(key.expect("the key is 32 bytes long"))
    }
}

impl fmt::Debug for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Invitation(..)")
    }
}

impl FromStr for Invitation {
    type Err = Error;

    /// Parses the output of [`Self::reveal`]. The error never includes the token.
    fn from_str(text: &str) -> Result<Self, Error> {
        let read = || {
            let parts = text.strip_prefix(PREFIX)?.split(PART_SEPARATOR);
            let mut parts = parts.map(|part| URL_SAFE_NO_PAD.decode(part).ok());
            let secret = parts.next()??.try_into().ok()?;
            let key = parts.next()??.try_into().ok()?;
            let cas: Vec<Vec<u8>> = parts.collect::<Option<_>>()?;
            let is_valid = |der: &Vec<u8>| x509_parser::parse_x509_certificate(der).is_ok();
            (!cas.is_empty() && cas.iter().all(is_valid)).then_some(Self { secret, key, cas })
        };
        read().ok_or(Error::Invitation)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{CertificateAuthority, Files, Holder, Identity};

    /// A join token and bundle for node `n2`.
    fn invite(directory: &Path) -> (Invitation, Vec<u8>) {
        let validity = Duration::from_secs(60);
        let ca = CertificateAuthority::create("test", validity).unwrap();
        ca.write(&directory.join("ca.crt"), &directory.join("ca.key"))
            .unwrap();
        let authority = CertificateAuthority::open(&ca.certificate, &ca.key).unwrap();
        let signed = authority.sign(&Holder::Node("n2".to_owned()), &["10.0.0.2".to_owned()], validity);
        Invitation::create(&directory.join("ca.crt"), &signed.unwrap()).unwrap()
    }

    #[test]
    fn token_and_bundle_yield_node_identity() {
        let directory = tempfile::tempdir().unwrap();
        let (created, bundle) = invite(directory.path());
        assert!(!String::from_utf8_lossy(&bundle).contains("PRIVATE KEY"));
        let invitation: Invitation = created.reveal().parse().unwrap();
        let [ca, certificate, key] =
            ["ca", "crt", "key"].map(|name| directory.path().join("node").join(name));
        invitation.write_ca_bundle(&ca).unwrap();
        invitation
            .open(bundle)
            .unwrap()
            .write(&certificate, &key)
            .unwrap();
        let own = Some((certificate, key));
        let identity = Identity::open(Files { ca, own }).unwrap();
        assert_eq!(identity.subject().unwrap().node(), Some("n2"));
        assert!(identity.names("10.0.0.2"));
    }

    #[test]
    fn bundle_rejects_wrong_token_and_tampering() {
        let directory = tempfile::tempdir().unwrap();
        let (ours, mut bundle) = invite(directory.path());
        let (other, _) = invite(directory.path());
        assert!(matches!(other.open(bundle.clone()), Err(Error::SealedBundle)));
        bundle[7] ^= 1;
        assert!(matches!(ours.open(bundle), Err(Error::SealedBundle)));
    }

    #[test]
    fn truncated_token_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let text = invite(directory.path()).0.reveal();
        for length in 0..text.len() {
            assert!(text[..length].parse::<Invitation>().is_err(), "{length}");
        }
    }
}
