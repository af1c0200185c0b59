//! Errors of discovery and login.

use openidconnect::{ErrorResponse, RequestTokenError};

/// The maximum length of a provider's text in an error.
const QUOTED_CHARS_MAX: usize = 500;

/// Why a request to an identity provider failed. Messages never contain a token.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A setting or an argument is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The provider cannot be reached or is overloaded. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The provider rejected a code, a refresh token or the client.
    #[error("the identity provider rejected the request: {0}")]
    Rejected(String),
    /// The provider's response does not allow a login.
    #[error("the identity provider's response cannot be used: {0}")]
    Unusable(String),
}

impl Error {
    pub(crate) fn from_request<T: ErrorResponse + 'static>(error: RequestTokenError<Self, T>) -> Self {
        match error {
            RequestTokenError::Request(error) => error,
            RequestTokenError::ServerResponse(response) => Self::Rejected(printable(&response.to_string())),
            // The parser's message may quote a token.
            RequestTokenError::Parse(error, _) => {
                let path = printable(&error.path().to_string());
                Self::Unusable(format!("it is not an OAuth 2.0 response (at `{path}`)"))
            }
            RequestTokenError::Other(reason) => Self::Unusable(printable(&reason)),
        }
    }
}

/// A provider's text without control characters, and of bounded length.
pub(crate) fn printable(text: &str) -> String {
    let characters = text.chars().take(QUOTED_CHARS_MAX);
    characters
        .map(|it| if it.is_control() { ' ' } else { it })
        .collect()
}
