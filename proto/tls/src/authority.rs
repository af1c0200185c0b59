//! The cluster's certificate authority (CA), which signs node and user certificates.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use time::OffsetDateTime;

use crate::error::Error;
use crate::pem_file::{self, PRIVATE, PUBLIC};
use crate::subject::{Holder, Subject, check_name, uri};

/// How far certificates are backdated to tolerate clock skew.
const BACKDATED: Duration = Duration::from_secs(3_600);

/// A certificate and its key, in PEM.
#[derive(Clone)]
pub struct Signed {
    /// The certificate.
    pub certificate: String,
    /// The key; only its owner may read it.
    pub key: String,
}

impl Signed {
    /// Writes the key and then the certificate, so that a certificate never exists without its key.
    ///
    /// # Errors
    /// When one cannot be written.
    pub fn write(&self, certificate: &Path, key: &Path) -> Result<(), Error> {
        pem_file::write(key, &self.key, PRIVATE)?;
        pem_file::write(certificate, &self.certificate, PUBLIC)
    }
}

/// A CA certificate and its signing key.
pub struct Authority {
    cluster: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates a cluster CA.
    ///
    /// # Errors
    /// When the cluster's name is not valid in a certificate.
    pub fn create(cluster: &str, life: Duration) -> Result<Signed, Error> {
        check_name(cluster)?;
        let mut wanted = params(&format!("Covey cluster {cluster}"), life);
        wanted.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        wanted.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        // The CA has its own SAN, from which signers learn the cluster name.
        wanted.subject_alt_names = vec![san_uri(&uri(cluster, "user", "authority"))?];
        let key = KeyPair::generate()?;
        Ok(Signed {
            certificate: wanted.self_signed(&key)?.pem(),
            key: key.serialize_pem(),
        })
    }

    /// Loads a CA from a PEM certificate and key.
    ///
    /// # Errors
    /// When they are malformed or do not belong to a Covey CA.
    pub fn open(certificate: &str, key: &str) -> Result<Self, Error> {
        let der = CertificateDer::from_pem_slice(certificate.as_bytes())
            .map_err(|_| Error::Foreign("it is not in PEM format".to_owned()))?;
        let issuer = Issuer::from_ca_cert_pem(certificate, KeyPair::from_pem(key)?)?;
        Ok(Self {
            cluster: Subject::of(&der)?.cluster,
            issuer,
        })
    }

    /// Signs a certificate for a node that is reached at these hosts, or for a user.
    ///
    /// # Errors
    /// When a name or an address is not valid in a certificate.
    pub fn sign(&self, holder: &Holder, hosts: &[String], life: Duration) -> Result<Signed, Error> {
        let (kind, name, groups) = match holder {
            Holder::Node(name) => ("node", name, &[][..]),
            Holder::User { name, groups } => ("user", name, &groups[..]),
        };
        check_name(name)?;
        let mut wanted = params(name, life);
        wanted.subject_alt_names = vec![san_uri(&uri(&self.cluster, kind, name))?];
        for group in groups {
            check_name(group)?;
            wanted
                .subject_alt_names
                .push(san_uri(&uri(&self.cluster, "group", group))?);
        }
        for host in hosts {
            wanted.subject_alt_names.push(san_host(host)?);
        }
        wanted.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // Nodes are both clients and servers. A user certificate cannot impersonate a server.
        wanted.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if kind == "node" {
            wanted
                .extended_key_usages
                .push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        wanted.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        Ok(Signed {
            certificate: wanted.signed_by(&key, &self.issuer)?.pem(),
            key: key.serialize_pem(),
        })
    }
}

fn params(name: &str, life: Duration) -> CertificateParams {
    let now = OffsetDateTime::now_utc();
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = now - BACKDATED;
    params.not_after = now + life;
    params
}

fn san_uri(uri: &str) -> Result<SanType, Error> {
    Ok(SanType::URI(uri.to_owned().try_into()?))
}

fn san_host(host: &str) -> Result<SanType, Error> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(SanType::IpAddress(address));
    }
    ServerName::try_from(host).map_err(|_| Error::Address(host.escape_debug().to_string()))?;
    Ok(SanType::DnsName(host.to_owned().try_into()?))
}
