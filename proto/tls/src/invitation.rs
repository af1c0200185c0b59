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

use crate::authority::Signed;
use crate::error::Error;
use crate::identity::certificates;
use crate::pem_file::{self, PUBLIC};

/// The token prefix.
const START: &str = "covey_join_";
/// Separates the parts of a token.
const BETWEEN: &str = ".";
/// Separates the certificate and key in a bundle. It never occurs in PEM.
const APART: char = '\0';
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
    authorities: Vec<Vec<u8>>,
}

impl Invitation {
    /// Creates a token for the cluster that trusts the CAs in `ca`, and the sealed bundle with the node's certificate.
    ///
    /// # Errors
    /// When the file has no certificate.
    pub fn make(ca: &Path, signed: &Signed) -> Result<(Self, Vec<u8>), Error> {
        let random = || {
            generate(&SystemRandom::new())
                .map(Random::expose)
                .map_err(|_| Error::Parcel)
        };
        let invitation = Self {
            secret: random()?,
            key: random()?,
            authorities: certificates(ca)?.iter().map(|der| der.to_vec()).collect(),
        };
        let mut parcel = format!("{}{APART}{}", signed.certificate, signed.key).into_bytes();
        let nonce = Nonce::assume_unique_for_key(NONCE);
        let sealed = invitation
            .cipher()
            .seal_in_place_append_tag(nonce, Aad::empty(), &mut parcel);
        sealed.map_err(|_| Error::Parcel)?;
        Ok((invitation, parcel))
    }

    /// Whether a token has the join token prefix.
    pub fn is_one(token: &str) -> bool {
        token.starts_with(START)
    }

    /// The token string to start the node with.
    pub fn reveal(&self) -> String {
        let parts = [&self.secret[..], &self.key[..]].into_iter();
        let parts = parts.chain(self.authorities.iter().map(Vec::as_slice));
        let parts: Vec<String> = parts.map(|part| URL_SAFE_NO_PAD.encode(part)).collect();
        format!("{START}{}", parts.join(BETWEEN))
    }

    /// The secret of the API token that fetches the bundle.
    pub fn secret(&self) -> [u8; 32] {
        self.secret
    }

    /// Writes the CA certificates to a file.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn write_authorities(&self, ca: &Path) -> Result<(), Error> {
        let mut text = String::new();
        for der in &self.authorities {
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
    pub fn open(&self, mut parcel: Vec<u8>) -> Result<Signed, Error> {
        let nonce = Nonce::assume_unique_for_key(NONCE);
        let opened = self.cipher().open_in_place(nonce, Aad::empty(), &mut parcel);
        let text = opened.ok().and_then(|bytes| str::from_utf8(bytes).ok());
        let (certificate, key) = text
            .and_then(|text| text.split_once(APART))
            .ok_or(Error::Parcel)?;
        Ok(Signed {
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
            let parts = text.strip_prefix(START)?.split(BETWEEN);
            let mut parts = parts.map(|part| URL_SAFE_NO_PAD.decode(part).ok());
            let secret = parts.next()??.try_into().ok()?;
            let key = parts.next()??.try_into().ok()?;
            let authorities: Vec<Vec<u8>> = parts.collect::<Option<_>>()?;
            let is_whole = |der: &Vec<u8>| x509_parser::parse_x509_certificate(der).is_ok();
            (!authorities.is_empty() && authorities.iter().all(is_whole)).then_some(Self {
                secret,
                key,
                authorities,
            })
        };
        read().ok_or(Error::Invitation)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Authority, Files, Holder, Identity};

    /// A join token and bundle for node `n2`.
    fn invite(folder: &Path) -> (Invitation, Vec<u8>) {
        let life = Duration::from_secs(60);
        let ca = Authority::create("test", life).unwrap();
        ca.write(&folder.join("ca.crt"), &folder.join("ca.key")).unwrap();
        let authority = Authority::open(&ca.certificate, &ca.key).unwrap();
        let signed = authority.sign(&Holder::Node("n2".to_owned()), &["10.0.0.2".to_owned()], life);
        Invitation::make(&folder.join("ca.crt"), &signed.unwrap()).unwrap()
    }

    #[test]
    fn the_text_and_the_parcel_together_make_the_files_of_a_node() {
        let folder = tempfile::tempdir().unwrap();
        let (made, parcel) = invite(folder.path());
        assert!(!String::from_utf8_lossy(&parcel).contains("PRIVATE KEY"));
        let invitation: Invitation = made.reveal().parse().unwrap();
        let [ca, certificate, key] = ["ca", "crt", "key"].map(|name| folder.path().join("node").join(name));
        invitation.write_authorities(&ca).unwrap();
        invitation
            .open(parcel)
            .unwrap()
            .write(&certificate, &key)
            .unwrap();
        let own = Some((certificate, key));
        let identity = Identity::open(Files { ca, own }).unwrap();
        assert_eq!(identity.subject().unwrap().node(), Some("n2"));
        assert!(identity.names("10.0.0.2"));
    }

    #[test]
    fn a_parcel_is_opened_by_no_other_invitation_and_not_after_a_change() {
        let folder = tempfile::tempdir().unwrap();
        let ((ours, mut parcel), (other, _)) = (invite(folder.path()), invite(folder.path()));
        assert!(matches!(other.open(parcel.clone()), Err(Error::Parcel)));
        parcel[7] ^= 1;
        assert!(matches!(ours.open(parcel), Err(Error::Parcel)));
    }

    #[test]
    fn a_text_that_was_cut_anywhere_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let text = invite(folder.path()).0.reveal();
        for length in 0..text.len() {
            assert!(text[..length].parse::<Invitation>().is_err(), "{length}");
        }
    }
}
