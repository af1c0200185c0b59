//! Certificate and TLS errors.

use std::path::PathBuf;

/// Why a certificate cannot be created or used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("`{}` cannot be read", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// A file cannot be written.
    #[error("`{}` cannot be written", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// A join token is malformed.
    #[error("the token is incomplete: copy all of it, as printed by `covey node add`")]
    Invitation,
    /// A certificate bundle cannot be sealed, or does not match the join token.
    #[error("the sealed certificate does not belong to this token")]
    SealedBundle,
    /// A file holds no certificate or key.
    #[error("`{}` has no {what} in PEM format", path.display())]
    Pem {
        /// The file.
        path: PathBuf,
        /// The expected content.
        what: &'static str,
    },
    /// The certificate does not belong to a Covey cluster.
    #[error("the certificate does not belong to a Covey cluster: {0}")]
    Foreign(String),
    /// A name is not valid in a certificate.
    #[error("`{0}` is not a valid certificate name: use 1 to 63 letters, digits, `.`, `_`, `@` and `-`")]
    Name(String),
    /// An address is not valid in a certificate.
    #[error("`{0}` is not a valid host name or IP address")]
    Address(String),
    /// Certificate generation failed.
    #[error("cannot generate the certificate")]
    Generate(#[from] rcgen::Error),
    /// The certificate is not signed by the trusted CA.
    #[error("`{}` is not signed by the CA in `{}`", certificate.display(), ca.display())]
    Untrusted {
        /// The certificate file.
        certificate: PathBuf,
        /// The CA file.
        ca: PathBuf,
    },
    /// A document cannot be fetched.
    #[error("`{address}` cannot be read: {reason}")]
    Http {
        address: String,
        /// The cause.
        reason: String,
    },
    /// The certificate, key and CA do not match.
    #[error("certificate, key and CA do not match")]
    Mismatch(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl Error {
    pub(crate) fn http(address: &str, reason: String) -> Self {
        let address = address.escape_debug().to_string();
        Self::Http { address, reason }
    }

    pub(crate) fn mismatch(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Mismatch(source.into())
    }
}
