//! Selects the token that authenticates to a cluster from a provider's response.

use std::time::Duration;

use crate::unverified::Unverified;

/// How long before its expiry a token is renewed, unless that is more than half of its lifetime.
const RENEWAL_MARGIN: Duration = Duration::from_secs(60);

/// The result of a login or a refresh.
pub struct Tokens {
    /// The JWT to send to the cluster.
    pub bearer: String,
    /// Its remaining lifetime.
    pub expires_in: Duration,
    /// The token for the next refresh, if the provider allows one.
    pub refresh_token: Option<String>,
}

impl Tokens {
    /// When to refresh, from the time of the response.
    pub fn renew_in(&self) -> Duration {
        self.expires_in - RENEWAL_MARGIN.min(self.expires_in / 2)
    }
}

/// The first JWT from this issuer for this audience, and its remaining lifetime at the Unix time `now`.
pub(crate) fn select(
    candidates: impl IntoIterator<Item = String>,
    (issuer, audience): (&str, &str),
    now: Duration,
) -> Option<(String, Duration)> {
    candidates.into_iter().find_map(|token| {
        let content = Unverified::decode(&token)?;
        let expires_at = content.time("exp")?;
        // The local clock may be wrong in either direction, so the shorter lifetime that is positive applies.
        let starts = [content.time("iat"), Some(now.as_secs_f64())];
        let remaining = |start: f64| Duration::try_from_secs_f64(expires_at - start).ok();
        let lifetime = starts.into_iter().flatten().filter_map(remaining).min()?;
        (content.issuer() == Some(issuer) && content.has_audience(audience)).then_some((token, lifetime))
    })
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use serde_json::{Value as Json, json};

    use super::*;

    const EXPECTED: (&str, &str) = ("https://id.example.org", "covey");

    fn token(issuer: &str, audience: &Json) -> String {
        let claims = json!({"iss": issuer, "aud": audience, "iat": 1_000, "exp": 1_300});
        format!("e30.{}.c2ln", URL_SAFE_NO_PAD.encode(claims.to_string()))
    }

    #[test]
    fn the_first_jwt_for_the_cluster_is_selected() {
        let now = Duration::from_secs(1_000);
        let unusable = [
            "opaque".to_owned(),
            token(EXPECTED.0, &json!("account")),
            token("https://other.example.org", &json!("covey")),
        ];
        assert_eq!(select(unusable.clone(), EXPECTED, now), None);
        let usable = [json!(["account", "covey"]), json!("covey")].map(|it| token(EXPECTED.0, &it));
        let (selected, _) = select(unusable.into_iter().chain(usable.clone()), EXPECTED, now).unwrap();
        assert_eq!(selected, usable[0]);
    }

    #[test]
    fn a_wrong_local_clock_never_extends_the_lifetime() {
        for (now, lifetime) in [(0, 300), (1_000, 300), (1_200, 100), (9_000, 300)] {
            let candidates = [token(EXPECTED.0, &json!("covey"))];
            let (_, found) = select(candidates, EXPECTED, Duration::from_secs(now)).unwrap();
            assert_eq!(found, Duration::from_secs(lifetime), "{now}");
        }
    }
}
