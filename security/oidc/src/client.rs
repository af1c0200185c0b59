//! A public client of an identity provider: refreshes and revokes tokens. The login flows are in its modules.

mod browser;
mod device;
mod loopback;
mod response;

use std::time::{SystemTime, UNIX_EPOCH};

use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue};
use openidconnect::core::{
    CoreAuthDisplay, CoreAuthPrompt, CoreErrorResponseType, CoreGenderClaim, CoreJsonWebKey,
    CoreJsonWebKeySet, CoreJweContentEncryptionAlgorithm, CoreRevocableToken, CoreRevocationErrorResponse,
    CoreTokenIntrospectionResponse,
};
use openidconnect::url::form_urlencoded::Serializer;
use openidconnect::{
    ClientId, EmptyAdditionalClaims, EndpointNotSet, RefreshToken, Scope, StandardErrorResponse, TokenUrl,
};

pub use browser::{Authorization, CodeGrant};
pub use device::DeviceLogin;

use crate::error::Error;
use crate::provider::Provider;
use crate::tokens::{self, Tokens};
use response::Response;

/// The library's `CoreClient` with our token response.
type LibraryClient = openidconnect::Client<
    EmptyAdditionalClaims,
    CoreAuthDisplay,
    CoreGenderClaim,
    CoreJweContentEncryptionAlgorithm,
    CoreJsonWebKey,
    CoreAuthPrompt,
    StandardErrorResponse<CoreErrorResponseType>,
    Response,
    CoreTokenIntrospectionResponse,
    CoreRevocableToken,
    CoreRevocationErrorResponse,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
>;

/// How a cluster is registered with a provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    /// The ID of the public client.
    pub client_id: String,
    /// The audience that the cluster requires.
    pub audience: String,
    /// The scopes to request at login. `openid` is always requested.
    pub scopes: Vec<String>,
}

/// Obtains tokens for a cluster from one provider.
#[derive(Debug, Clone)]
pub struct Client {
    provider: Provider,
    registration: Registration,
}

impl Client {
    /// Creates a client without contacting the provider.
    pub fn new(provider: Provider, registration: Registration) -> Self {
        Self {
            provider,
            registration,
        }
    }

    /// Exchanges a refresh token for new tokens. Providers that rotate refresh tokens accept each only once.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the session has ended, so that the user must log in again.
    pub fn refresh<'a>(&'a self, refresh_token: &'a str) -> BoxFuture<'a, Result<Tokens, Error>> {
        Box::pin(async move {
            let endpoint = self.token_endpoint().await?;
            let client = self.library_client().set_token_uri(endpoint);
            let presented = RefreshToken::new(refresh_token.to_owned());
            let response = client
                .exchange_refresh_token(&presented)
                .request_async(&self.provider)
                .await
                .map_err(Error::from_request)?;
            let mut tokens = self.tokens(&response)?;
            tokens
                .refresh_token
                .get_or_insert_with(|| refresh_token.to_owned());
            Ok(tokens)
        })
    }

    /// Revokes a refresh token (RFC 7009). Returns `false` if the provider has no revocation endpoint.
    ///
    /// # Errors
    /// If the provider cannot be reached or rejects the request.
    pub fn revoke<'a>(&'a self, refresh_token: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let metadata = self.provider.metadata().await?;
            let Some(endpoint) = &metadata.revocation_endpoint else {
                return Ok(false);
            };
            // The library's request does not allow a plain HTTP provider on loopback.
            let form = Serializer::new(String::new())
                .append_pair("token", refresh_token)
                .append_pair("token_type_hint", "refresh_token")
                .append_pair("client_id", &self.registration.client_id)
                .finish();
            let mut headers = HeaderMap::new();
            headers.insert(
                CONTENT_TYPE,
                HeaderValue::from_static("application/x-www-form-urlencoded"),
            );
            let status = self
                .provider
                .post(endpoint, headers, form.into_bytes())
                .await?
                .status();
            if status.is_success() {
                Ok(true)
            } else {
                Err(Error::Rejected(format!(
                    "the revocation endpoint returned {status}"
                )))
            }
        })
    }

    fn library_client(&self) -> LibraryClient {
        let id = ClientId::new(self.registration.client_id.clone());
        LibraryClient::new(
            id,
            self.provider.issuer().clone(),
            CoreJsonWebKeySet::new(Vec::new()),
        )
    }

    /// The scopes other than `openid`, which the library adds.
    fn scopes(&self) -> Vec<Scope> {
        let others = self.registration.scopes.iter().filter(|scope| *scope != "openid");
        others.cloned().map(Scope::new).collect()
    }

    async fn token_endpoint(&self) -> Result<TokenUrl, Error> {
        let metadata = self.provider.metadata().await?;
        required(metadata.token_endpoint.clone(), "token_endpoint")
    }

    /// Selects the access token if the cluster accepts it, and otherwise the ID token.
    fn tokens(&self, response: &Response) -> Result<Tokens, Error> {
        let access_token = response.access.secret().clone();
        let id_token = response.id.as_ref().map(|token| token.secret().clone());
        let issuer = self.provider.issuer().as_str();
        let audience = self.registration.audience.as_str();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let selected = tokens::select(
            [access_token].into_iter().chain(id_token),
            (issuer, audience),
            now,
        );
        let (bearer, expires_in) = selected.ok_or_else(|| {
            Error::Unusable(format!(
                "it has no JWT for the audience `{}`; add that audience to the provider's access tokens",
                audience.escape_debug()
            ))
        })?;
        Ok(Tokens {
            bearer,
            expires_in,
            refresh_token: response.refresh.as_ref().map(|token| token.secret().clone()),
        })
    }
}

/// An endpoint of the discovery document that a flow needs.
fn required<T>(endpoint: Option<T>, name: &str) -> Result<T, Error> {
    endpoint.ok_or_else(|| Error::Unusable(format!("its discovery document has no `{name}`")))
}
