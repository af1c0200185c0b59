//! Reads a JSON Web Token (JWT) without verifying it.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value as Json};

/// The content of a JWT, which anyone may have written. It selects keys and tokens, and never identifies a user.
pub struct Unverified {
    header: Map<String, Json>,
    claims: Map<String, Json>,
}

impl Unverified {
    /// Decodes a token. `None` if it is not a JWT.
    pub fn decode(token: &str) -> Option<Self> {
        let object = |part: &str| -> Option<Map<String, Json>> {
            serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
        };
        let (header, rest) = token.split_once('.')?;
        let (claims, _signature) = rest.split_once('.')?;
        Some(Self {
            header: object(header)?,
            claims: object(claims)?,
        })
    }

    /// The name of the signature algorithm.
    pub fn algorithm(&self) -> Option<&str> {
        self.header.get("alg")?.as_str()
    }

    /// The `iss` claim.
    pub fn issuer(&self) -> Option<&str> {
        self.claims.get("iss")?.as_str()
    }

    pub(crate) fn nonce(&self) -> Option<&str> {
        self.claims.get("nonce")?.as_str()
    }

    pub(crate) fn has_audience(&self, audience: &str) -> bool {
        match self.claims.get("aud") {
            Some(Json::Array(all)) => all.iter().any(|one| one.as_str() == Some(audience)),
            one => one.and_then(Json::as_str) == Some(audience),
        }
    }

    /// A timestamp claim, in Unix seconds.
    pub(crate) fn time(&self, claim: &str) -> Option<f64> {
        self.claims.get(claim)?.as_f64()
    }
}
