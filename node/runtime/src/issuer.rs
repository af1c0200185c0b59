//! Validates JSON Web Tokens (JWTs) from the OIDC identity providers that this node trusts.
//!
//! A token's `iss` claim selects its provider, whose keys come from discovery, a URL or a file that only the operator configures.
//!
//! Invariants: a token is accepted only if a key of its own issuer signed it, its audience matches, and it is within its validity
//! period. No two issuers can produce the same user or group name.

mod algorithms;
mod claims;
mod keys;
mod settings;
mod source;
mod trusted;

use std::sync::Arc;

use covey_oidc::Unverified;
use covey_state::Digest;

pub use claims::UserClaims;
pub use settings::{IssuerList, Settings};
pub use trusted::Issuer;

use crate::error::Failure;
use keys::{MALFORMED, TokenError};

/// The maximum length of a JWT. It leaves space for other headers within the HTTP/2 limit.
const TOKEN_BYTES_MAX: usize = 48 << 10;
/// The start of the issuer of Entra ID's v1 tokens. It only selects a hint.
const ENTRA_V1_ISSUER: &str = "https://sts.windows.net/";

/// The trusted identity providers. Clones share their keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Issuers(Vec<Arc<Issuer>>);

impl Issuers {
    /// Validates the settings and reads keys from files. Other keys are loaded by [`Issuer::run_key_refresh`].
    pub fn open(all: Vec<Settings>) -> Result<Self, Failure> {
        settings::validate(&all)?;
        let prefixes = all.iter().map(|settings| settings.prefix.clone());
        let prefixes: Vec<String> = prefixes.filter(|prefix| !prefix.is_empty()).collect();
        let mut issuers = Vec::new();
        for settings in all {
            let others = prefixes.iter().filter(|prefix| **prefix != settings.prefix);
            let others = others.cloned().collect();
            issuers.push(Arc::new(Issuer::open(settings, others)?));
        }
        Ok(Self(issuers))
    }

    /// The providers, in the order of the configuration.
    pub fn all(&self) -> &[Arc<Issuer>] {
        &self.0
    }

    /// Waits for a key refresh if no known key has signed this token, and otherwise returns at once.
    ///
    /// # Errors
    /// If the keys are not available, so that the token can be neither accepted nor rejected.
    pub async fn await_keys(&self, token: &str) -> Result<(), Failure> {
        let lacks_key =
            |issuer: &Issuer, digest: Digest| issuer.verify(token, digest) == Err(TokenError::UnknownKey);
        let digest = Digest::of(token.as_bytes());
        if self.0.iter().any(|issuer| issuer.cached(&digest).is_some()) {
            return Ok(());
        }
        match self.issuer_of(token) {
            Ok(issuer) if lacks_key(issuer, digest) => {
                // Boxed, so that it does not enlarge the future of every request.
                Box::pin(issuer.await_refresh(|| !lacks_key(issuer, digest))).await
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Returns a token's claims, or the reason for rejecting it. The reason quotes no claims of the token.
    pub fn verify(&self, token: &str) -> Result<Arc<UserClaims>, String> {
        let digest = Digest::of(token.as_bytes());
        if let Some(claims) = self.0.iter().find_map(|issuer| issuer.cached(&digest)) {
            return Ok(claims);
        }
        let issuer = self.issuer_of(token)?;
        issuer.verify(token, digest).map_err(|error| match error {
            TokenError::UnknownKey => issuer.unknown_key_reason().to_owned(),
            TokenError::Invalid(reason) => reason,
        })
    }

    /// The provider that a token claims to be from.
    fn issuer_of(&self, token: &str) -> Result<&Issuer, String> {
        if self.0.is_empty() {
            return Err("this node has no identity provider configured".to_owned());
        }
        if token.len() > TOKEN_BYTES_MAX {
            return Err(format!(
                "it has {} bytes, and at most {TOKEN_BYTES_MAX} are allowed; have the provider include fewer groups",
                token.len()
            ));
        }
        let content = Unverified::decode(token).ok_or(MALFORMED)?;
        algorithms::check_supported(content.algorithm().ok_or(MALFORMED)?)?;
        let claimed = content.issuer().ok_or("it has no claim `iss`")?;
        let found = self
            .0
            .iter()
            .find(|issuer| issuer.settings().issuers().contains(&claimed));
        found.map(Arc::as_ref).ok_or_else(|| {
            let trusted: Vec<&str> = self.0.iter().flat_map(|it| it.settings().issuers()).collect();
            let hint = if claimed.starts_with(ENTRA_V1_ISSUER) {
                "; to accept your tenant's Entra ID v1 tokens, list their issuer in `extra-issuers`"
            } else {
                ""
            };
            format!("it is not from `{}`{hint}", trusted.join("` or `"))
        })
    }
}

#[cfg(test)]
mod tests;
