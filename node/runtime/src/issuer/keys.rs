//! Parses an identity provider's JWKS and verifies tokens against it.

use std::fs;
use std::path::Path;
use std::time::Duration;

use covey_state::Digest;
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::jwk::{JwkSet, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Validation, decode, decode_header};
use serde_json::{Map, Value as Json};

use super::{LEEWAY, Settings, UserClaims, algorithms};
use crate::error::chain;

/// The maximum number of keys in a set. Every key that matches a token is tried.
const KEYS_MAX: usize = 100;
/// The maximum length of a user or group name, as in the audit log.
const NAME_BYTES_MAX: usize = 255;
const MALFORMED: &str = "it is not a JSON Web Token";
/// The rejection reason for a token that may be signed with a new key.
pub(super) const UNKNOWN_KEY: &str = "none of the identity provider's keys has signed it";

/// The public signing keys.
pub(super) struct Keys {
    keys: Vec<Key>,
    /// The digest of the JWKS document.
    pub(super) digest: Digest,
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
        let location = path.display().to_string();
        let text =
            fs::read(path).map_err(|error| format!("`{location}` cannot be read: {}", chain(&error)))?;
        Self::parse(&text, &location)
    }

    /// Parses a JWKS, which errors refer to as `location`. Skips unknown key types and shared secrets.
    pub(super) fn parse(text: &[u8], location: &str) -> Result<Self, String> {
        algorithms::install();
        let set: JwkSet = serde_json::from_slice(text)
            .map_err(|error| format!("`{location}` is not a JSON Web Key Set: {error}"))?;
        let signing = set
            .keys
            .into_iter()
            .filter(|key| key.common.public_key_use != Some(PublicKeyUse::Encryption));
        let keys: Vec<Key> = signing
            .filter_map(|jwk| {
                let key = DecodingKey::from_jwk(&jwk).ok()?;
                let declared = jwk.common.key_algorithm.map(Algorithm::try_from);
                let algorithms = match declared {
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
            0 => Err(format!("`{location}` has no RSA, ECDSA or EdDSA signing key")),
            1..=KEYS_MAX => Ok(Self {
                keys,
                digest: Digest::of(text),
            }),
            count => Err(format!(
                "`{location}` has {count} keys, at most {KEYS_MAX} are allowed"
            )),
        }
    }

    /// Verifies a token's signature, issuer, audience and validity period, and returns its claims.
    pub(super) fn verify(&self, token: &str, settings: &Settings) -> Result<UserClaims, String> {
        let header = decode_header(token).map_err(|_| MALFORMED.to_owned())?;
        let may_have_signed = |key: &&Key| {
            let id_matches = header.kid.is_none() || key.id.is_none() || key.id == header.kid;
            id_matches && key.algorithms.contains(&header.alg)
        };
        for key in self.keys.iter().filter(may_have_signed) {
            match decode::<Map<String, Json>>(token, &key.key, &build_validation(header.alg, settings)) {
                Ok(decoded) => return parse_claims(&decoded.claims, settings),
                Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => {}
                Err(error) => return Err(describe_error(&error, settings)),
            }
        }
        Err(UNKNOWN_KEY.to_owned())
    }
}

fn build_validation(algorithm: Algorithm, settings: &Settings) -> Validation {
    let mut validation = Validation::new(algorithm);
    validation.leeway = LEEWAY.as_secs();
    validation.validate_nbf = true;
    validation.set_issuer(&[&settings.issuer]);
    validation.set_audience(&[&settings.audience]);
    validation.set_required_spec_claims(&["exp", "iss", "aud"]);
    validation
}

fn describe_error(error: &Error, settings: &Settings) -> String {
    match error.kind() {
        ErrorKind::ExpiredSignature => "it has expired".to_owned(),
        ErrorKind::ImmatureSignature => "it is not valid yet".to_owned(),
        ErrorKind::InvalidIssuer => format!("it is not from `{}`", settings.issuer),
        ErrorKind::InvalidAudience => format!("it is not for `{}`", settings.audience),
        ErrorKind::MissingRequiredClaim(claim) => format!("it has no claim `{claim}`"),
        _ => MALFORMED.to_owned(),
    }
}

fn parse_claims(claims: &Map<String, Json>, settings: &Settings) -> Result<UserClaims, String> {
    let claim = &settings.user_claim;
    let user = claims.get(claim).and_then(Json::as_str);
    let user = user
        .filter(|user| is_valid_name(user))
        .ok_or_else(|| format!("its claim `{claim}` is not a valid user name"))?;
    check_verified(claims, user, claim)?;
    let groups = match claims.get("groups") {
        Some(Json::Array(groups)) => groups.iter().filter_map(Json::as_str).collect(),
        Some(Json::String(group)) => vec![group.as_str()],
        _ => Vec::new(),
    };
    let expires_at = claims.get("exp").and_then(Json::as_f64).unwrap_or(0.0);
    let expires_at = Duration::try_from_secs_f64(expires_at).unwrap_or_default();
    Ok(UserClaims {
        user: user.to_owned(),
        groups: groups
            .into_iter()
            .filter(|group| is_valid_name(group))
            .map(str::to_owned)
            .collect(),
        expires_at: expires_at.as_secs(),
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

fn is_valid_name(text: &str) -> bool {
    !text.is_empty() && text.len() <= NAME_BYTES_MAX && !text.chars().any(char::is_control)
}
