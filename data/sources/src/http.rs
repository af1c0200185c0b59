//! The HTTP client for the services that a source names, such as a table catalog.
//!
//! Redirects are not followed and proxies are not used, so requests reach only the URL that the operator has allowed.

use std::error::Error;
use std::time::Duration;

use covey_files::connection::Credentials;
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, Response};

/// Builds a client with the credentials' CA and certificate. `timeout` covers a whole request.
pub fn client(has_tls: bool, credentials: &Credentials, timeout: Duration) -> Result<Client, String> {
    covey_tls::external::install_crypto_provider();
    let builder = Client::builder()
        .redirect(Policy::none())
        .no_proxy()
        .timeout(timeout);
    let builder = if has_tls {
        let own = credentials.cert.as_deref().zip(credentials.key.as_deref());
        let tls = covey_tls::external::client_with_certificate(credentials.ca.as_deref(), own);
        builder.tls_backend_preconfigured(tls.map_err(|error| causes(&error))?)
    } else {
        // Plain HTTP must work without a system trust store.
        builder.tls_certs_only([])
    };
    builder.build().map_err(|error| causes(&error))
}

/// Adds the credentials' password or bearer token, if any.
pub fn authorize(request: RequestBuilder, credentials: &Credentials) -> Result<RequestBuilder, String> {
    let password = credentials.password.as_ref().map(|it| it.expose());
    Ok(match (&credentials.username, credentials.bearer_token()?) {
        (Some(username), _) => request.basic_auth(username, password),
        (None, Some(token)) => request.bearer_auth(token.expose()),
        (None, None) => request,
    })
}

/// Sends a request, and returns the response with its body of at most `bytes_max`.
pub async fn send(request: RequestBuilder, bytes_max: usize) -> Result<(Response, Vec<u8>), String> {
    let describe = |error: reqwest::Error| causes(&error.without_url());
    let mut response = request.send().await.map_err(describe)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(describe)? {
        if body.len() + chunk.len() > bytes_max {
            return Err(format!("the response has more than {bytes_max} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    Ok((response, body))
}

/// An error and its causes.
fn causes(error: &(dyn Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |&error| error.source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
