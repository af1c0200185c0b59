//! The node's part of single sign-on: lists the identity providers, and relays the web UI's requests to them.
//!
//! The web UI's content security policy allows no request to a provider. Invariants: a node stores nothing about a login, and
//! contacts only configured providers.

use std::sync::Arc;
use std::time::Duration;

use covey_oidc::{CodeGrant, Error as OidcError, Tokens};
use covey_proto::v1;
use covey_runtime::error::Failure;
use covey_runtime::issuer::{Issuer, Issuers};

/// The maximum length of a request's field. These requests are unauthenticated, and hold memory while the provider responds.
const FIELD_BYTES_MAX: usize = 16 << 10;

/// The providers that users can log in with.
pub fn list_issuers(issuers: &Issuers) -> v1::ListIssuersReply {
    let offered = issuers.all().iter().filter_map(|issuer| {
        let settings = issuer.settings();
        Some(v1::LoginIssuer {
            name: settings.name().to_owned(),
            issuer: settings.issuer.clone(),
            client_id: settings.client_id.clone()?,
            audience: settings.audience().to_owned(),
            scopes: settings.scopes.clone(),
        })
    });
    v1::ListIssuersReply {
        issuers: offered.collect(),
    }
}

/// Starts an authorization code login.
pub async fn start_login(
    issuers: &Issuers,
    request: v1::StartLoginRequest,
) -> Result<v1::StartLoginReply, Failure> {
    check_fields(&[
        ("issuer", &request.issuer),
        ("redirect_uri", &request.redirect_uri),
    ])?;
    let (client, _permit) = find(issuers, &request.issuer)?.login_client()?;
    let started = client.authorize(&request.redirect_uri).await.map_err(failure)?;
    Ok(v1::StartLoginReply {
        url: started.url,
        state: started.state,
        nonce: started.nonce,
        verifier: started.verifier,
    })
}

/// Exchanges an authorization code for tokens.
pub async fn finish_login(
    issuers: &Issuers,
    request: v1::FinishLoginRequest,
) -> Result<v1::LoginTokens, Failure> {
    check_fields(&[
        ("issuer", &request.issuer),
        ("redirect_uri", &request.redirect_uri),
        ("code", &request.code),
        ("nonce", &request.nonce),
        ("verifier", &request.verifier),
    ])?;
    let (client, _permit) = find(issuers, &request.issuer)?.login_client()?;
    let grant = CodeGrant {
        code: request.code,
        redirect_uri: request.redirect_uri,
        nonce: request.nonce,
        verifier: request.verifier,
    };
    client.redeem(grant).await.map(reply).map_err(failure)
}

/// Exchanges a refresh token for new tokens.
pub async fn refresh_login(
    issuers: &Issuers,
    request: v1::RefreshLoginRequest,
) -> Result<v1::LoginTokens, Failure> {
    check_fields(&[
        ("issuer", &request.issuer),
        ("refresh_token", &request.refresh_token),
    ])?;
    let (client, _permit) = find(issuers, &request.issuer)?.login_client()?;
    client
        .refresh(&request.refresh_token)
        .await
        .map(reply)
        .map_err(failure)
}

/// Revokes a refresh token.
pub async fn end_login(
    issuers: &Issuers,
    request: v1::EndLoginRequest,
) -> Result<v1::EndLoginReply, Failure> {
    check_fields(&[
        ("issuer", &request.issuer),
        ("refresh_token", &request.refresh_token),
    ])?;
    let (client, _permit) = find(issuers, &request.issuer)?.login_client()?;
    let revoked = client.revoke(&request.refresh_token).await.map_err(failure)?;
    Ok(v1::EndLoginReply { revoked })
}

fn find<'a>(issuers: &'a Issuers, issuer: &str) -> Result<&'a Issuer, Failure> {
    let found = issuers.all().iter().find(|it| it.settings().issuer == issuer);
    found
        .map(Arc::as_ref)
        .ok_or_else(|| Failure::not_found("identity provider", issuer.escape_debug().to_string()))
}

fn check_fields(fields: &[(&str, &String)]) -> Result<(), Failure> {
    for (field, value) in fields {
        if !(1..=FIELD_BYTES_MAX).contains(&value.len()) {
            let reason = format!(
                "it has {} bytes, and must have 1 to {FIELD_BYTES_MAX}",
                value.len()
            );
            return Err(Failure::invalid(*field, reason));
        }
    }
    Ok(())
}

fn reply(tokens: Tokens) -> v1::LoginTokens {
    let seconds = |duration: Duration| u32::try_from(duration.as_secs()).unwrap_or(u32::MAX);
    v1::LoginTokens {
        expires_in_seconds: seconds(tokens.expires_in),
        renew_in_seconds: seconds(tokens.renew_in()),
        token: tokens.bearer,
        refresh_token: tokens.refresh_token.unwrap_or_default(),
    }
}

fn failure(error: OidcError) -> Failure {
    match error {
        OidcError::Invalid(reason) => Failure::invalid("redirect_uri", reason),
        OidcError::Unavailable(reason) => Failure::Unavailable {
            what: "the identity provider".to_owned(),
            source: Some(reason.into()),
        },
        OidcError::Rejected(_) | OidcError::Unusable(_) => Failure::Unauthenticated {
            reason: error.to_string(),
        },
    }
}
