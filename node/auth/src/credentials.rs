//! Parses the token in a request's headers: `Bearer`, or `Basic` with the token as the password for tools that require it.

use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use covey_runtime::error::Failure;
use covey_state::access::Secret;

/// The credentials presented by a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Credentials {
    /// The secret of an API token.
    Secret(Secret),
    /// A JWT from an identity provider, not yet verified.
    Jwt(String),
}

/// Parses the credentials of a request, if it has any.
pub(super) fn parse_credentials(headers: &HeaderMap) -> Result<Option<Credentials>, Failure> {
    let Some(value) = headers.get(AUTHORIZATION) else {
        return Ok(None);
    };
    let (scheme, value) = value
        .to_str()
        .ok()
        .and_then(|text| text.split_once(' '))
        .unwrap_or_default();
    let value = value.trim();
    let decoded;
    let token = if scheme.eq_ignore_ascii_case("bearer") {
        value
    } else if scheme.eq_ignore_ascii_case("basic") {
        decoded = password(value).ok_or_else(|| malformed_header("`Basic` needs `user:token` in base64"))?;
        decoded.as_str()
    } else {
        return Err(malformed_header("expected `Bearer TOKEN` or `Basic`"));
    };
    // A JWT has three dot-separated parts. API tokens contain no dots.
    if token.bytes().filter(|byte| *byte == b'.').count() == 2 {
        return Ok(Some(Credentials::Jwt(token.to_owned())));
    }
    let secret = token.parse().map_err(malformed_header)?;
    Ok(Some(Credentials::Secret(secret)))
}

/// The password in `user:password`. The user is ignored, because the token has its own name.
fn password(encoded: &str) -> Option<String> {
    let text = String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?;
    text.split_once(':').map(|(_, password)| password.to_owned())
}

fn malformed_header(reason: &str) -> Failure {
    Failure::Unauthenticated {
        reason: format!("malformed `authorization` header: {reason}"),
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn parse_header(value: &str) -> Result<Option<Credentials>, Failure> {
        let value = HeaderValue::from_str(value).unwrap();
        parse_credentials(&HeaderMap::from_iter([(AUTHORIZATION, value)]))
    }

    #[test]
    fn token_is_accepted_as_bearer_or_basic_password() {
        let secret = Secret::new([7; 32]);
        let token = secret.reveal();
        let basic = STANDARD.encode(format!("somebody:{token}"));
        for value in [
            format!("Bearer {token}"),
            format!("bearer  {token}"),
            format!("Basic {basic}"),
        ] {
            let expected = Some(Credentials::Secret(secret.clone()));
            assert_eq!(parse_header(&value).unwrap(), expected, "{value}");
        }
        let jwt = Some(Credentials::Jwt("a.b.c".to_owned()));
        assert_eq!(parse_header("Bearer a.b.c").unwrap(), jwt);
        assert!(parse_credentials(&HeaderMap::new()).unwrap().is_none());
    }

    #[test]
    fn malformed_token_is_rejected_without_being_echoed() {
        for value in [
            "hunter2",
            "Bearer hunter2",
            "Digest hunter2",
            "Basic hunter2",
            "Bearer",
        ] {
            let message = parse_header(value).unwrap_err().to_string();
            assert!(
                message.contains("authorization") && !message.contains("hunter2"),
                "{message}"
            );
        }
    }
}
