//! Maps the claims of a verified token to a user and groups.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Map, Value as Json};

use super::Settings;

/// The maximum length of a user or group name, as in the audit log.
const NAME_BYTES_MAX: usize = 255;

/// The verified claims about a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserClaims {
    /// The name of the user, with the provider's prefix.
    pub user: String,
    /// The user's groups, with the provider's prefix.
    pub groups: BTreeSet<String>,
    /// Whether the provider omitted a group claim because of its size, as Entra ID does above 200 groups.
    pub has_group_overage: bool,
    /// The expiry time, in Unix seconds.
    pub(super) expires_at: u64,
}

/// Extracts the user. A name must not begin with one of the `reserved` prefixes, which belong to other providers.
pub(super) fn parse(
    claims: &Map<String, Json>,
    settings: &Settings,
    reserved: &[String],
) -> Result<UserClaims, String> {
    let claim = &settings.user_claim;
    let prefixed = |name: &str| {
        let full = format!("{}{name}", settings.prefix);
        let is_valid =
            !name.is_empty() && full.len() <= NAME_BYTES_MAX && !name.chars().any(char::is_control);
        is_valid.then_some(full)
    };
    let is_reserved = |name: &str| reserved.iter().any(|prefix| name.starts_with(prefix.as_str()));
    let name = find(claims, claim).and_then(Json::as_str).unwrap_or_default();
    let user = prefixed(name).ok_or_else(|| format!("its claim `{claim}` is not a valid user name"))?;
    if is_reserved(&user) {
        return Err(format!(
            "its claim `{claim}` begins with the prefix of another identity provider"
        ));
    }
    check_verified(claims, name, claim)?;
    let mut groups = BTreeSet::new();
    let mut has_group_overage = false;
    for path in &settings.group_claims {
        let values = match find(claims, path) {
            Some(Json::Array(values)) => values.as_slice(),
            Some(value) => std::slice::from_ref(value),
            None => {
                has_group_overage |= is_omitted(claims, path);
                continue;
            }
        };
        let names = values.iter().filter_map(|value| prefixed(value.as_str()?));
        groups.extend(names.filter(|group| !is_reserved(group)));
    }
    let expires_at = claims.get("exp").and_then(Json::as_f64).unwrap_or(0.0);
    let expires_at = Duration::try_from_secs_f64(expires_at).unwrap_or_default();
    Ok(UserClaims {
        user,
        groups,
        has_group_overage,
        expires_at: expires_at.as_secs(),
    })
}

/// The claim at a dot-separated path. Names may contain dots, as in `kubernetes.io.namespace`; the longest one is tried first.
fn find<'a>(claims: &'a Map<String, Json>, path: &str) -> Option<&'a Json> {
    claims.get(path).or_else(|| {
        path.rmatch_indices('.')
            .find_map(|(dot, _)| find(claims.get(&path[..dot])?.as_object()?, &path[dot + 1..]))
    })
}

/// Whether a token refers to another service for a claim, instead of containing it.
fn is_omitted(claims: &Map<String, Json>, claim: &str) -> bool {
    let is_distributed = claims
        .get("_claim_names")
        .is_some_and(|names| names.get(claim).is_some());
    is_distributed || (claim == "groups" && claims.contains_key("hasgroups"))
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
