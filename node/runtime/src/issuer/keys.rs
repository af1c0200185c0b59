//! Parses an identity provider's JWKS and verifies tokens against it.

use std::fs;
use std::path::Path;
use std::time::Duration;

use covey_state::Digest;
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::jwk::{JwkSet, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Validation, decode, decode_header};
use serde_json::{Map, Value as Json};

use super::{LEEWAY, Settings, Statement, algorithms};
use crate::error::chain;

/// The maximum number of keys in a set. Every key that matches a token is tried.
const KEYS_MAX: usize = 100;
/// The maximum length of a user or group name, as in the audit log.
const NAME_BYTES_MAX: usize = 255;
const UNREADABLE: &str = "it is not a JSON Web Token";
/// The rejection reason for a token that may be signed with a new key.
pub(super) const UNSIGNED: &str = "none of the identity provider's keys has signed it";

/// The public signing keys.
pub(super) struct Keys {
    keys: Vec<Key>,
    /// The digest of the JWKS document.
    pub(super) text: Digest,
}

struct Key {
    id: Option<String>,
    key: DecodingKey,
    /// The algorithms allowed for this key.
    algorithms: Vec<Algorithm>,
}

impl Keys {
    /// Reads the keys of a file.
    pub(super) fn open(path: &Path) -> Result<Self, String> {
        let shown = path.display().to_string();
        let text = fs::read(path).map_err(|error| format!("`{shown}` cannot be read: {}", chain(&error)))?;
        Self::parse(&text, &shown)
    }

    /// Parses a JWKS, which errors refer to as `shown`. Skips unknown key types and shared secrets.
    pub(super) fn parse(text: &[u8], shown: &str) -> Result<Self, String> {
        algorithms::install();
        let set: JwkSet = serde_json::from_slice(text)
            .map_err(|error| format!("`{shown}` is not a JSON Web Key Set: {error}"))?;
        let signing = set
            .keys
            .into_iter()
            .filter(|key| key.common.public_key_use != Some(PublicKeyUse::Encryption));
        let keys: Vec<Key> = signing
            .filter_map(|jwk| {
                let key = DecodingKey::from_jwk(&jwk).ok()?;
                let own = jwk.common.key_algorithm.map(Algorithm::try_from);
                let algorithms = match own {
                    None => key.family().algorithms().to_vec(),
                    Some(algorithm) => vec![algorithm.ok()?],
                };
                (key.family() != AlgorithmFamily::Hmac).then_some(Key {
                    id: jwk.common.key_id,
                    key,
                    algorithms,
                })
            })
            .collect();
        match keys.len() {
            0 => Err(format!(
                "`{shown}` has no RSA, ECDSA or EdDSA signing key"
            )),
            1..=KEYS_MAX => Ok(Self {
                keys,
                text: Digest::of(text),
            }),
            many => Err(format!("`{shown}` has {many} keys, at most {KEYS_MAX} are allowed")),
        }
    }

    /// Verifies a token's signature, issuer, audience and validity period, and returns its claims.
    pub(super) fn check(&self, token: &str, settings: &Settings) -> Result<Statement, String> {
        let header = decode_header(token).map_err(|_| UNREADABLE.to_owned())?;
        let may_have_signed = |key: &&Key| {
            let is_named = header.kid.is_none() || key.id.is_none() || key.id == header.kid;
            is_named && key.algorithms.contains(&header.alg)
        };
        for key in self.keys.iter().filter(may_have_signed) {
            match decode::<Map<String, Json>>(token, &key.key, &wanted(header.alg, settings)) {
                Ok(read) => return statement(&read.claims, settings),
                Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => {}
                Err(error) => return Err(reason(&error, settings)),
            }
        }
        Err(UNSIGNED.to_owned())
    }
}

fn wanted(algorithm: Algorithm, settings: &Settings) -> Validation {
    let mut wanted = Validation::new(algorithm);
    wanted.leeway = LEEWAY.as_secs();
    wanted.validate_nbf = true;
    wanted.set_issuer(&[&settings.issuer]);
    wanted.set_audience(&[&settings.audience]);
    wanted.set_required_spec_claims(&["exp", "iss", "aud"]);
    wanted
}

fn reason(error: &Error, settings: &Settings) -> String {
    match error.kind() {
        ErrorKind::ExpiredSignature => "it has expired".to_owned(),
        ErrorKind::ImmatureSignature => "it is not valid yet".to_owned(),
        ErrorKind::InvalidIssuer => format!("it is not from `{}`", settings.issuer),
        ErrorKind::InvalidAudience => format!("it is not for `{}`", settings.audience),
        ErrorKind::MissingRequiredClaim(claim) => format!("it has no claim `{claim}`"),
        _ => UNREADABLE.to_owned(),
    }
}

fn statement(claims: &Map<String, Json>, settings: &Settings) -> Result<Statement, String> {
    let claim = &settings.user_claim;
    let user = claims.get(claim).and_then(Json::as_str);
    let user = user
        .filter(|user| is_name(user))
        .ok_or_else(|| format!("its claim `{claim}` is not a valid user name"))?;
    check_verified(claims, user, claim)?;
    let groups = match claims.get("groups") {
        Some(Json::Array(groups)) => groups.iter().filter_map(Json::as_str).collect(),
        Some(Json::String(group)) => vec![group.as_str()],
        _ => Vec::new(),
    };
    let ends_at = claims.get("exp").and_then(Json::as_f64).unwrap_or(0.0);
    let ends_at = Duration::try_from_secs_f64(ends_at).unwrap_or_default();
    Ok(Statement {
        user: user.to_owned(),
        groups: groups
            .into_iter()
            .filter(|group| is_name(group))
            .map(str::to_owned)
            .collect(),
        ends_at: ends_at.as_secs(),
    })
}

/// Rejects a user name that is an unverified email address or phone number, whichever claim repeats it. Providers that omit the
/// `_verified` claim are trusted.
fn check_verified(claims: &Map<String, Json>, user: &str, user_claim: &str) -> Result<(), String> {
    for contact in ["email", "phone_number"] {
        let value = claims.get(contact).and_then(Json::as_str);
        let names_user = value.is_some_and(|value| value.eq_ignore_ascii_case(user));
        let is_verified = match claims.get(&format!("{contact}_verified")) {
            None | Some(Json::Bool(true)) => true,
            Some(Json::String(text)) => text.eq_ignore_ascii_case("true"),
            Some(_) => false,
        };
        if names_user && !is_verified {
            return Err(format!(
                "its claim `{contact}_verified` is not true, so `{user_claim}` cannot identify the user"
            ));
        }
    }
    Ok(())
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.len() <= NAME_BYTES_MAX && !text.chars().any(char::is_control)
}
