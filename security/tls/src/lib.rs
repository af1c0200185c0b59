//! Certificate issuance, subject parsing and TLS connections. Uses TLS 1.3, and optionally 1.2 for clients.
//!
//! Each cluster has its own CA, so any certificate it signs belongs to the cluster and identifies a node or a user.
//! Invariants: certificates are reloaded when their files change, without a restart or closing connections; mismatched files are
//! ignored, and the previous ones stay in use.

mod authority;
mod connector;
mod error;
pub mod external;
mod external_connector;
mod http_client;
mod identity;
mod invitation;
mod listener;
mod pem_file;
mod subject;

pub use authority::{CertificateAuthority, IssuedCertificate};
pub use connector::Connector;
pub use error::Error;
pub use external_connector::ExternalConnector;
pub use http_client::{DeliveryError, HttpsResource, Webhook};
pub use identity::{Files, Identity, MinTlsVersion};
pub use invitation::Invitation;
pub use listener::{AcceptedConnection, Callers, TlsConnectInfo, TlsStream, accept};
pub use subject::{Holder, Subject};
