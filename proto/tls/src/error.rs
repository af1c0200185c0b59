//! Everything that can be wrong with certificates.

use std::path::PathBuf;

/// Why a certificate cannot be made or used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("`{}` cannot be read", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why not.
        #[source]
        source: std::io::Error,
    },
    /// A file cannot be written.
    #[error("`{}` cannot be written", path.display())]
    Unwritten {
        /// The file.
        path: PathBuf,
        /// Why not.
        #[source]
        source: std::io::Error,
    },
    /// A text that begins like an invitation is none.
    #[error("the token is not whole: copy all of it, as `covey node add` has printed it")]
    Invitation,
    /// A parcel cannot be sealed, or is not that of an invitation.
    #[error("the sealed certificate does not belong to this token")]
    Parcel,
    /// A file holds no certificate or key.
    #[error("`{}` has no {what} in PEM", path.display())]
    Pem {
        /// The file.
        path: PathBuf,
        /// What it should have.
        what: &'static str,
    },
    /// The certificate is none of a Covey cluster.
    #[error("the certificate is not of a Covey cluster: {0}")]
    Foreign(String),
    /// A name cannot be in a certificate.
    #[error("`{0}` is no name for a certificate: it has 1 to 63 letters, digits, `.`, `_`, `@` and `-`")]
    Name(String),
    /// An address cannot be in a certificate.
    #[error("`{0}` is neither the name nor the IP address of a host")]
    Address(String),
    /// The certificate cannot be made.
    #[error("the certificate cannot be made")]
    Made(#[from] rcgen::Error),
    /// The certificate is of another authority than the one that is believed.
    #[error("`{}` is not signed by the authority in `{}`", certificate.display(), ca.display())]
    Unsigned {
        /// The file with the certificate.
        certificate: PathBuf,
        /// The file with the authority.
        ca: PathBuf,
    },
    /// A document cannot be read from its address.
    #[error("`{address}` cannot be read: {reason}")]
    Http {
        /// The address.
        address: String,
        /// Why not.
        reason: String,
    },
    /// Certificate, key and authority do not fit together.
    #[error("certificate, key and authority do not fit together")]
    Unfit(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl Error {
    pub(crate) fn http(address: &str, reason: String) -> Self {
        let address = address.escape_debug().to_string();
        Self::Http { address, reason }
    }

    pub(crate) fn unfit(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Unfit(source.into())
    }
}
