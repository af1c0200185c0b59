//! A single sign-on session in a context, and its automatic refresh.
//!
//! Invariants: a refresh token is read, used and replaced under the lock of the contexts file, so concurrent commands never
//! present the same one twice. It is sent only to the provider that issued it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;
use covey_client::Builder;
use covey_oidc::{Client, Error as OidcError, Provider, Registration, Tokens};
use covey_proto::v1;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::task::JoinError;
use tonic::Status;

use crate::contexts::Contexts;

/// The delay before the next refresh while the provider is unavailable and the token is still valid.
const RETRY_SECONDS: u64 = 10;
const LOGIN_HINT: &str = "log in again with `covey login`";

/// The tokens of a login. The Python client reads `token` and `renew_at`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Session {
    /// Identifies this login across refreshes.
    id: String,
    pub(crate) issuer: String,
    /// The CA bundle that verifies the provider, if not the system trust store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) issuer_ca: Option<PathBuf>,
    client_id: String,
    audience: String,
    pub(crate) token: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    refresh_token: Option<String>,
    /// When to refresh the token, and when it expires, in Unix seconds.
    renew_at: u64,
    expires_at: u64,
}

impl Session {
    /// Runs a device login, or if the provider has none, a login that returns to `redirect_port` on this machine.
    pub(crate) async fn log_in(
        offered: v1::LoginIssuer,
        issuer_ca: Option<PathBuf>,
        redirect_port: u16,
    ) -> Result<Self, CliError> {
        let mut session = Self {
            id: uuid::Uuid::new_v4().to_string(),
            issuer: offered.issuer,
            issuer_ca,
            client_id: offered.client_id,
            audience: offered.audience,
            token: String::new(),
            refresh_token: None,
            renew_at: 0,
            expires_at: 0,
        };
        let client = session.client(offered.scopes)?;
        let tokens = if client.has_device_login().await.map_err(provider_error)? {
            let login = client.start_device_login().await.map_err(provider_error)?;
            let url = login.url();
            let code = login.user_code();
            print_notice(&format!("open {url} in a browser, and confirm the code {code}"));
            client.finish_device_login(&login).await
        } else {
            let prompt = |url: &str| print_notice(&format!("open {url} in a browser on this machine"));
            client.log_in_on_loopback(redirect_port, prompt).await
        };
        session.update(tokens.map_err(provider_error)?);
        Ok(session)
    }

    /// This session with a valid token, which is refreshed and saved if necessary.
    pub(crate) async fn current(&self, endpoint: &str) -> Result<Self, CliError> {
        if now() < self.renew_at {
            return Ok(self.clone());
        }
        // On its own task, so that a cancelled request does not lose a rotated refresh token.
        let renewal = tokio::spawn(renew_saved(endpoint.to_owned(), self.id.clone()));
        renewal.await.map_err(interrupted)?
    }

    /// Authenticates a client's requests with this session, however long the command runs.
    pub(crate) fn authenticate(self, client: Builder, endpoint: &str) -> Builder {
        let shared = Arc::new((Mutex::new(self), endpoint.to_owned()));
        client.token_source(move || next_token(Arc::clone(&shared)))
    }

    /// Revokes the refresh token. Returns `false` if one remains valid because the provider does not support that.
    pub(crate) async fn revoke(&self) -> Result<bool, CliError> {
        let Some(refresh_token) = &self.refresh_token else {
            return Ok(true);
        };
        let client = self.client(Vec::new())?;
        client.revoke(refresh_token).await.map_err(provider_error)
    }

    async fn renew(&mut self) -> Result<(), CliError> {
        let Some(refresh_token) = self.refresh_token.clone() else {
            let message = "the login has expired, and the identity provider issued no refresh token";
            return Err(CliError::rejected(message, LOGIN_HINT));
        };
        let client = self.client(Vec::new())?;
        match client.refresh(&refresh_token).await {
            Ok(tokens) => self.update(tokens),
            Err(OidcError::Unavailable(_)) if now() < self.expires_at => {
                self.renew_at = self.expires_at.min(now() + RETRY_SECONDS);
            }
            Err(error) => return Err(provider_error(error).during("refreshing the login")),
        }
        Ok(())
    }

    fn update(&mut self, tokens: Tokens) {
        self.expires_at = now().saturating_add(tokens.expires_in.as_secs());
        self.renew_at = match tokens.refresh_token {
            Some(_) => now().saturating_add(tokens.renew_in().as_secs()),
            None => self.expires_at,
        };
        self.token = tokens.bearer;
        self.refresh_token = tokens.refresh_token;
    }

    fn client(&self, scopes: Vec<String>) -> Result<Client, CliError> {
        let provider = Provider::new(&self.issuer, self.issuer_ca.clone()).map_err(provider_error)?;
        let registration = Registration {
            client_id: self.client_id.clone(),
            audience: self.audience.clone(),
            scopes,
        };
        Ok(Client::new(provider, registration))
    }
}

async fn next_token(shared: Arc<(Mutex<Session>, String)>) -> Result<String, Status> {
    let (session, endpoint) = &*shared;
    let mut session = session.lock().await;
    let current = session.current(endpoint).await;
    *session = current.map_err(|error| {
        if error.is_unavailable() {
            Status::unavailable(error.message())
        } else {
            Status::unauthenticated(error.message())
        }
    })?;
    Ok(session.token.clone())
}

/// Refreshes a saved session, unless another process just has.
async fn renew_saved(endpoint: String, id: String) -> Result<Session, CliError> {
    let locked = tokio::task::spawn_blocking(Contexts::lock).await;
    let mut locked = locked.map_err(interrupted)??;
    let session = saved_session(&mut locked.saved, &endpoint, &id)
        .ok_or_else(|| CliError::rejected("the login has ended", LOGIN_HINT))?;
    if now() < session.renew_at {
        return Ok(session.clone());
    }
    session.renew().await?;
    let session = session.clone();
    locked.store()?;
    Ok(session)
}

fn saved_session<'a>(saved: &'a mut Contexts, endpoint: &str, id: &str) -> Option<&'a mut Session> {
    let contexts = saved
        .contexts
        .values_mut()
        .filter(|context| context.endpoint == endpoint);
    contexts
        .filter_map(|context| context.session.as_mut())
        .find(|session| session.id == id)
}

fn interrupted(error: JoinError) -> CliError {
    CliError::rejected(format!("refreshing the login failed: {error}"), LOGIN_HINT)
}

fn provider_error(error: OidcError) -> CliError {
    let message = error.to_string();
    match error {
        OidcError::Unavailable(_) if message.contains("certificate") => CliError::rejected(
            message,
            "pass the identity provider's CA bundle with `covey login --issuer-ca`",
        ),
        OidcError::Unavailable(_) => CliError::unavailable(
            message,
            "check that the identity provider is reachable, then retry",
        ),
        OidcError::Rejected(_) => CliError::rejected(message, LOGIN_HINT),
        OidcError::Invalid(_) | OidcError::Unusable(_) => CliError::rejected(
            message,
            "ask an admin to check the cluster's single sign-on settings",
        ),
    }
}

/// The current time, in Unix seconds.
fn now() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs()
}
