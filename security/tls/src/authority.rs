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
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(3_600);

/// A certificate and its key, in PEM.
#[derive(Clone)]
pub struct IssuedCertificate {
    pub certificate: String,
    /// The key; only its owner may read it.
    pub key: String,
}

impl IssuedCertificate {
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
pub struct CertificateAuthority {
    cluster: String,
    issuer: Issuer<'static, KeyPair>,
}

impl CertificateAuthority {
    /// Creates a cluster CA.
    ///
    /// # Errors
    /// When the cluster's name is not valid in a certificate.
    pub fn create(cluster: &str, validity: Duration) -> Result<IssuedCertificate, Error> {
        check_name(cluster)?;
        let mut template = params(&format!("Covey cluster {cluster}"), validity);
        template.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        template.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        // The CA has its own SAN, from which signers learn the cluster name.
        template.subject_alt_names = vec![san_uri(&uri(cluster, "user", "authority"))?];
        let key = KeyPair::generate()?;
        Ok(IssuedCertificate {
            certificate: template.self_signed(&key)?.pem(),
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
            cluster: Subject::from_certificate(&der)?.cluster,
            issuer,
        })
    }

    /// Signs a certificate for a node that is reached at these hosts, or for a user.
    ///
    /// # Errors
    /// When a name or an address is not valid in a certificate.
    pub fn sign(
        &self,
        holder: &Holder,
        hosts: &[String],
        validity: Duration,
    ) -> Result<IssuedCertificate, Error> {
        let (kind, name, groups) = match holder {
            Holder::Node(name) => ("node", name, &[][..]),
            Holder::User { name, groups } => ("user", name, &groups[..]),
        };
        check_name(name)?;
        let mut template = params(name, validity);
        template.subject_alt_names = vec![san_uri(&uri(&self.cluster, kind, name))?];
        for group in groups {
            check_name(group)?;
            template
                .subject_alt_names
                .push(san_uri(&uri(&self.cluster, "group", group))?);
        }
        for host in hosts {
            template.subject_alt_names.push(san_host(host)?);
        }
        template.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // Nodes are both clients and servers. A user certificate cannot impersonate a server.
        template.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if kind == "node" {
            template
                .extended_key_usages
                .push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        template.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        Ok(IssuedCertificate {
            certificate: template.signed_by(&key, &self.issuer)?.pem(),
            key: key.serialize_pem(),
        })
    }
}

fn params(name: &str, validity: Duration) -> CertificateParams {
    let now = OffsetDateTime::now_utc();
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = now - CLOCK_SKEW_MAX;
    params.not_after = now + validity;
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
