//! Connections to servers outside the cluster, whose certificates come from other authorities than its own.

use std::path::Path;

use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore};

use crate::error::Error;
use crate::identity::{certificates, provider};

/// Where operating systems keep the public authorities: Debian and Alpine, Red Hat, BSD and macOS.
const AUTHORITIES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

/// The settings of a client that believes the authorities in the file `ca`, or without one those that the operating system has now.
///
/// # Errors
/// When the authorities cannot be read.
pub fn client(ca: Option<&Path>) -> Result<ClientConfig, Error> {
    let known = || AUTHORITIES.into_iter().map(Path::new).find(|path| path.exists());
    let path = ca.or_else(known).unwrap_or(Path::new(AUTHORITIES[0]));
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(path)?);
    let config = ClientConfig::builder_with_provider(provider())
        // Many servers speak no later one than 1.2.
        .with_protocol_versions(&[&TLS13, &TLS12])
        .map_err(Error::unfit)?;
    Ok(config.with_root_certificates(roots).with_no_client_auth())
}

/// Gives our algorithms to the libraries that make their connections themselves.
pub fn share_algorithms() {
    // An error means that they have them already.
    let _ = (*provider()).clone().install_default();
}
