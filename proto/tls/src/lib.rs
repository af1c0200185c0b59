//! Certificates: makes them, reads whom they are for, and encrypts connections with them, by TLS 1.3, or also by 1.2 for clients where
//! somebody asks for that.
//!
//! Every cluster has an authority of its own, so a certificate that it has signed belongs to the cluster. It names a node or a user.
//! Invariants: certificates are read again when their files change, without a restart, and a connection that is open stays open; files
//! that do not fit together are never used, the ones before them are.

mod authority;
mod connector;
mod error;
mod http_client;
mod identity;
mod invitation;
mod listener;
pub mod outside;
mod pem_file;
mod subject;

pub use authority::{Authority, Signed};
pub use connector::Connector;
pub use error::Error;
pub use http_client::{HttpsResource, Webhook};
pub use identity::{Files, Identity, Oldest};
pub use invitation::Invitation;
pub use listener::{Accepted, Arrived, Callers, TlsStream, accept};
pub use subject::{Holder, Subject};
