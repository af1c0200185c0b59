//! The response of a token endpoint.
//!
//! The library's type parses every standard claim of the ID token, and rejects those that providers send with another type, such as
//! Auth0's `updated_at`. This one reads only the tokens, as strings.

use std::time::Duration;

use openidconnect::core::{
    CoreGenderClaim, CoreIdToken, CoreJweContentEncryptionAlgorithm, CoreJwsSigningAlgorithm, CoreTokenType,
};
use openidconnect::{
    AccessToken, EmptyAdditionalClaims, OAuth2TokenResponse, RefreshToken, Scope, TokenResponse,
};
use serde::{Deserialize, Serialize};

/// The issued tokens. Their types keep them out of debug output.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Response {
    #[serde(rename = "access_token")]
    pub(super) access: AccessToken,
    #[serde(rename = "id_token")]
    pub(super) id: Option<AccessToken>,
    #[serde(rename = "refresh_token")]
    pub(super) refresh: Option<RefreshToken>,
}

/// The library's requests require this trait and the next. A token's lifetime is read from its own claims.
impl OAuth2TokenResponse for Response {
    type TokenType = CoreTokenType;

    fn access_token(&self) -> &AccessToken {
        &self.access
    }

    fn token_type(&self) -> &CoreTokenType {
        &CoreTokenType::Bearer
    }

    fn expires_in(&self) -> Option<Duration> {
        None
    }

    fn refresh_token(&self) -> Option<&RefreshToken> {
        self.refresh.as_ref()
    }

    fn scopes(&self) -> Option<&Vec<Scope>> {
        None
    }
}

impl
    TokenResponse<
        EmptyAdditionalClaims,
        CoreGenderClaim,
        CoreJweContentEncryptionAlgorithm,
        CoreJwsSigningAlgorithm,
    > for Response
{
    fn id_token(&self) -> Option<&CoreIdToken> {
        None
    }
}
