//! The OpenID Connect client.
