//! TLS for external servers, whose certificates are not signed by the cluster CA.

use std::path::Path;

use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore};

use crate::error::Error;
use crate::identity::{certificates, private_key, provider};

/// System CA bundles: Debian and Alpine, Red Hat, BSD and macOS.
const SYSTEM_CA_BUNDLES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

/// A client configuration that trusts the CAs in `ca`, or by default the current system trust store.
///
/// # Errors
/// When the CA certificates cannot be read.
pub fn client(ca: Option<&Path>) -> Result<ClientConfig, Error> {
    client_with_certificate(ca, None)
}

/// Like [`client`], and authenticates with the certificate and key in `own`, if any.
///
/// # Errors
/// When a file cannot be read, or the key does not match the certificate.
pub fn client_with_certificate(
    ca: Option<&Path>,
    own: Option<(&Path, &Path)>,
) -> Result<ClientConfig, Error> {
    let system_bundle = || {
        SYSTEM_CA_BUNDLES
            .into_iter()
            .map(Path::new)
            .find(|path| path.exists())
    };
    let path = ca
        .or_else(system_bundle)
        .unwrap_or(Path::new(SYSTEM_CA_BUNDLES[0]));
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(path)?);
    let config = ClientConfig::builder_with_provider(provider())
        // Many servers support only TLS 1.2.
        .with_protocol_versions(&[&TLS13, &TLS12])
        .map_err(Error::mismatch)?;
    let config = config.with_root_certificates(roots);
    let Some((certificate, key)) = own else {
        return Ok(config.with_no_client_auth());
    };
    config
        .with_client_auth_cert(certificates(certificate)?, private_key(key)?)
        .map_err(Error::mismatch)
}

/// Installs the process-wide crypto provider, for libraries that open their own connections.
pub fn install_crypto_provider() {
    // An error means that one is already installed.
    let _ = (*provider()).clone().install_default();
}
