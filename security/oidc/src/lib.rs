//! The OpenID Connect (OIDC) client of nodes and the CLI: discovery, device login, authorization code with PKCE, and refresh.
//!
//! Covey is a public client, without a secret. This crate obtains tokens; nodes verify them on every request.
//! Invariant: requests use HTTPS unless the issuer is on loopback, follow no redirects, and are bounded in time and size.

mod client;
mod error;
mod provider;
mod tokens;
mod unverified;

pub use client::{Authorization, Client, CodeGrant, DeviceLogin, Registration};
pub use error::Error;
pub use provider::Provider;
pub use tokens::Tokens;
pub use unverified::Unverified;
