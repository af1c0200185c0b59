//! The device authorization grant (RFC 8628), for terminals.

use openidconnect::core::CoreDeviceAuthorizationResponse;
use openidconnect::{PkceCodeChallenge, PkceCodeVerifier};

use super::{Client, required};
use crate::error::{Error, printable};
use crate::tokens::Tokens;

/// A login that waits for the user to confirm it in a browser.
pub struct DeviceLogin {
    response: CoreDeviceAuthorizationResponse,
    verifier: Option<PkceCodeVerifier>,
}

impl DeviceLogin {
    /// The page on which the user confirms the login.
    pub fn url(&self) -> String {
        match self.response.verification_uri_complete() {
            Some(with_code) => printable(with_code.secret()),
            None => printable(self.response.verification_uri().as_str()),
        }
    }

    /// The code that the user enters or compares on that page.
    pub fn user_code(&self) -> String {
        printable(self.response.user_code().secret())
    }
}

impl Client {
    /// Whether the provider offers this grant. Cognito does not.
    ///
    /// # Errors
    /// If discovery fails.
    pub async fn has_device_login(&self) -> Result<bool, Error> {
        Ok(self
            .provider
            .metadata()
            .await?
            .device_authorization_endpoint
            .is_some())
    }

    /// Starts a device login.
    ///
    /// # Errors
    /// If the provider cannot be reached, or does not allow this grant for the client.
    pub async fn start_device_login(&self) -> Result<DeviceLogin, Error> {
        let metadata = self.provider.metadata().await?;
        let endpoint = metadata.device_authorization_endpoint.clone();
        let endpoint = required(endpoint, "device_authorization_endpoint")?;
        let client = self.library_client().set_device_authorization_url(endpoint);
        let mut request = client.exchange_device_code().add_scopes(self.scopes());
        let mut verifier = None;
        // Keycloak requires PKCE in this grant too if the client enforces it. Other providers ignore the parameters.
        let methods = metadata
            .code_challenge_methods_supported
            .as_deref()
            .unwrap_or_default();
        if methods.iter().any(|method| method == "S256") {
            let (challenge, secret) = PkceCodeChallenge::new_random_sha256();
            request = request
                .add_extra_param("code_challenge", challenge.as_str().to_owned())
                .add_extra_param("code_challenge_method", "S256");
            verifier = Some(secret);
        }
        let response: CoreDeviceAuthorizationResponse = request
            .request_async(&self.provider)
            .await
            .map_err(Error::from_request)?;
        Ok(DeviceLogin { response, verifier })
    }

    /// Polls the provider until the user has confirmed the login.
    ///
    /// # Errors
    /// If the user declines, or the code expires.
    pub async fn finish_device_login(&self, login: &DeviceLogin) -> Result<Tokens, Error> {
        let endpoint = self.token_endpoint().await?;
        // Polling would retry an invalid URL until the code expires.
        self.provider.endpoint(endpoint.as_str())?;
        let client = self.library_client().set_token_uri(endpoint);
        let mut request = client.exchange_device_access_token(&login.response);
        if let Some(verifier) = &login.verifier {
            request = request.add_extra_param("code_verifier", verifier.secret().clone());
        }
        let response = request
            .request_async(&self.provider, tokio::time::sleep, None)
            .await
            .map_err(Error::from_request)?;
        self.tokens(&response)
    }
}
