//! The authorization code flow with PKCE. The browser holds the state between the two steps, so any node can run either.

use std::time::{SystemTime, UNIX_EPOCH};

use futures::future::BoxFuture;
use openidconnect::core::CoreAuthenticationFlow;
use openidconnect::{AuthorizationCode, CsrfToken, Nonce, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl};

use super::{Client, required};
use crate::error::{Error, printable};
use crate::tokens::Tokens;
use crate::unverified::Unverified;

/// A login that has started. The browser keeps everything except the URL until the provider redirects back.
pub struct Authorization {
    /// The provider's login page.
    pub url: String,
    /// The value that the redirect must repeat.
    pub state: String,
    /// The value that the ID token must contain.
    pub nonce: String,
    /// The PKCE secret.
    pub verifier: String,
}

/// An authorization code, and the values from the start of its login.
pub struct CodeGrant {
    /// The code in the redirect.
    pub code: String,
    /// The URL that the provider redirected to.
    pub redirect_uri: String,
    /// The nonce of the [`Authorization`].
    pub nonce: String,
    /// The PKCE secret of the [`Authorization`].
    pub verifier: String,
}

impl Client {
    /// Starts a login that returns to `redirect_uri`, which the provider compares with the client's registration.
    ///
    /// # Errors
    /// If the URL is invalid, or discovery fails.
    pub fn authorize<'a>(&'a self, redirect_uri: &'a str) -> BoxFuture<'a, Result<Authorization, Error>> {
        Box::pin(async move {
            let redirect = redirect_url(redirect_uri)?;
            let metadata = self.provider.metadata().await?;
            let endpoint = required(metadata.authorization_endpoint.clone(), "authorization_endpoint")?;
            // The browser navigates to it, so it must not have a scheme such as `javascript:`.
            self.provider.endpoint(endpoint.as_str())?;
            let client = self
                .library_client()
                .set_auth_uri(endpoint)
                .set_redirect_uri(redirect);
            let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
            let (url, state, nonce) = client
                .authorize_url(
                    CoreAuthenticationFlow::AuthorizationCode,
                    CsrfToken::new_random,
                    Nonce::new_random,
                )
                .add_scopes(self.scopes())
                .set_pkce_challenge(challenge)
                .url();
            Ok(Authorization {
                url: url.to_string(),
                state: state.secret().clone(),
                nonce: nonce.secret().clone(),
                verifier: verifier.secret().clone(),
            })
        })
    }

    /// Exchanges an authorization code for tokens, and validates the ID token's issuer, audience, expiry and nonce.
    ///
    /// # Errors
    /// If the provider rejects the code, or the ID token belongs to another login.
    pub fn redeem(&self, grant: CodeGrant) -> BoxFuture<'_, Result<Tokens, Error>> {
        Box::pin(async move {
            let redirect = redirect_url(&grant.redirect_uri)?;
            let endpoint = self.token_endpoint().await?;
            let client = self
                .library_client()
                .set_token_uri(endpoint)
                .set_redirect_uri(redirect);
            let response = client
                .exchange_code(AuthorizationCode::new(grant.code))
                .set_pkce_verifier(PkceCodeVerifier::new(grant.verifier))
                .request_async(&self.provider)
                .await
                .map_err(Error::from_request)?;
            let id_token = response.id.as_ref();
            let id_token = id_token.ok_or_else(|| Error::Unusable("it has no ID token".to_owned()))?;
            self.check_id_token(id_token.secret(), &grant.nonce)
                .map_err(|reason| Error::Unusable(format!("its ID token is invalid: {reason}")))?;
            self.tokens(&response)
        })
    }

    /// TLS authenticates a token from the token endpoint (OpenID Connect Core 3.1.3.7). Nodes verify the signature of the selected
    /// token when it is used.
    fn check_id_token(&self, token: &str, nonce: &str) -> Result<(), String> {
        let content = Unverified::decode(token).ok_or("it is not a JSON Web Token")?;
        let issuer = self.provider.issuer().as_str();
        let client_id = &self.registration.client_id;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        if content.issuer() != Some(issuer) {
            Err(format!("its claim `iss` is not `{issuer}`"))
        } else if !content.has_audience(client_id) {
            Err(format!("its claim `aud` does not contain `{client_id}`"))
        } else if content.time("exp").is_none_or(|end| end <= now.as_secs_f64()) {
            Err("its claim `exp` is not a time in the future".to_owned())
        } else if content.nonce() == Some(nonce) {
            Ok(())
        } else {
            Err("its claim `nonce` is not that of this login".to_owned())
        }
    }
}

fn redirect_url(text: &str) -> Result<RedirectUrl, Error> {
    RedirectUrl::new(text.to_owned())
        .map_err(|error| Error::Invalid(format!("`{}` is not a URL: {error}", printable(text))))
}
