//! Tokens that change while a client is in use.

use std::fmt;
use std::sync::Arc;

use tonic::Status;
use tonic::codegen::BoxFuture;
use tonic::codegen::http::HeaderValue;

/// Returns the current token for each request.
#[derive(Clone)]
pub(crate) struct TokenSource(Arc<dyn Fn() -> BoxFuture<String, Status> + Send + Sync>);

impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenSource")
    }
}

impl TokenSource {
    pub(crate) fn new<F>(source: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, Status>> + Send + 'static,
    {
        Self(Arc::new(move || -> BoxFuture<String, Status> {
            Box::pin(source())
        }))
    }

    /// The value of the header `authorization`.
    pub(crate) async fn header(&self) -> Result<HeaderValue, Status> {
        let token = (self.0)().await?;
        bearer(&token).ok_or_else(|| Status::unauthenticated("the token has invalid characters"))
    }
}

/// The header value for a token; `None` if it has characters that cannot be sent.
pub(crate) fn bearer(token: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(&format!("Bearer {token}")).ok()?;
    // Redact it in debug output.
    value.set_sensitive(true);
    Some(value)
}
