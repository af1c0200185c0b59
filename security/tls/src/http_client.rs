//! Outbound HTTP requests to operator-configured URLs: identity providers and webhooks.
//!
//! Server certificates are verified, every request has a timeout, and redirects are not followed. Requests honor `HTTP_PROXY`,
//! `HTTPS_PROXY`, `ALL_PROXY` and `NO_PROXY`, except that loopback hosts are never proxied.

mod webhook;

use std::error::Error as StdError;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, iter};

use http::header::ACCEPT;
use http::uri::Authority;
use http::{HeaderMap, Response, StatusCode, Uri};
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Url};
use rustls::{ClientConfig, RootCertStore};

use crate::error::Error;
use crate::external;
use crate::identity::provider;

pub use webhook::{DeliveryError, Webhook};

type BoxError = Box<dyn StdError + Send + Sync>;

/// The accepted media types. Kubernetes serves its JWKS only as the second (RFC 7517), and file servers use others.
const MEDIA_TYPES: &str = "application/json, application/jwk-set+json, */*;q=0.1";

/// A JSON document or endpoint at an HTTPS URL, such as a JWKS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpsResource {
    url: Uri,
    ca: Option<PathBuf>,
}

impl fmt::Display for HttpsResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.url, f)
    }
}

impl HttpsResource {
    /// Validates `url`. The server is verified against the CA bundle `ca`, or by default the system trust store.
    ///
    /// # Errors
    /// If the URL is not `https://HOST...`, or contains credentials.
    pub fn new(url: &str, ca: Option<PathBuf>) -> Result<Self, Error> {
        let url = parse_url(url, &["https"])?;
        Ok(Self { url, ca })
    }

    /// Like [`Self::new`], and also accepts plain HTTP to a loopback host.
    ///
    /// # Errors
    /// If [`Self::new`] rejects any other URL.
    pub fn allowing_loopback(url: &str, ca: Option<PathBuf>) -> Result<Self, Error> {
        match parse_url(url, &["http"]) {
            Ok(local) if local.host().is_some_and(is_loopback) => Ok(Self { url: local, ca }),
            _ => Self::new(url, ca),
        }
    }

    /// Fetches the document. `timeout` covers the whole request, including the response body.
    ///
    /// # Errors
    /// If the request fails or times out, the status is not 200, or the body exceeds `bytes_max`.
    pub async fn read(&self, bytes_max: usize, timeout: Duration) -> Result<Vec<u8>, Error> {
        with_timeout(&self.to_string(), timeout, self.get(bytes_max)).await
    }

    /// Sends a POST request, and returns the response even if its status is an error.
    ///
    /// # Errors
    /// If the request fails, times out or is redirected, or the response body exceeds `bytes_max`.
    pub async fn post(
        &self,
        headers: HeaderMap,
        body: Vec<u8>,
        bytes_max: usize,
        timeout: Duration,
    ) -> Result<Response<Vec<u8>>, Error> {
        with_timeout(
            &self.to_string(),
            timeout,
            self.exchange(headers, body, bytes_max),
        )
        .await
    }

    async fn get(&self, bytes_max: usize) -> Result<Vec<u8>, BoxError> {
        let url = Url::parse(&self.url.to_string())?;
        let client = build_client(Client::builder(), &url, self.ca.as_deref())?;
        let response = client.get(url).header(ACCEPT, MEDIA_TYPES).send().await?;
        let status = response.status();
        reject_redirection(status)?;
        if status != StatusCode::OK {
            return Err(format!("the server returned {status}").into());
        }
        read_body(response, bytes_max).await
    }

    async fn exchange(
        &self,
        headers: HeaderMap,
        body: Vec<u8>,
        bytes_max: usize,
    ) -> Result<Response<Vec<u8>>, BoxError> {
        let url = Url::parse(&self.url.to_string())?;
        let client = build_client(Client::builder(), &url, self.ca.as_deref())?;
        let received = client.post(url).headers(headers).body(body).send().await?;
        let status = received.status();
        let headers = received.headers().clone();
        reject_redirection(status)?;
        let mut response = Response::new(read_body(received, bytes_max).await?);
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(response)
    }
}

fn reject_redirection(status: StatusCode) -> Result<(), BoxError> {
    if status.is_redirection() {
        Err(format!("the server returned {status}, and redirections are not followed").into())
    } else {
        Ok(())
    }
}

async fn read_body(mut response: reqwest::Response, bytes_max: usize) -> Result<Vec<u8>, BoxError> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if chunk.len() > bytes_max - body.len() {
            return Err("length limit exceeded".into());
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// Validates with `Uri`, because `Url` repairs malformed input such as `https:///keys`.
fn parse_url(url: &str, schemes: &[&str]) -> Result<Uri, Error> {
    // Anything before an `@` may be a password.
    let redacted = url.rsplit('@').next().unwrap_or_default();
    let invalid = |reason: &str| Error::http(redacted, reason.to_owned());
    let url: Uri = url.parse().map_err(|_| invalid("it is not a valid URL"))?;
    if !schemes.contains(&url.scheme_str().unwrap_or_default()) {
        return Err(invalid(&format!("only {} is supported", schemes.join(" or "))));
    }
    let is_host = |authority: &Authority| !authority.host().is_empty() && !authority.as_str().contains('@');
    if !url.authority().is_some_and(is_host) {
        return Err(invalid("the URL must have a host, and no user name or password"));
    }
    Ok(url)
}

/// Builds a client for one request, so that a changed CA bundle applies without a restart.
///
/// `builder` supplies the proxy settings; a default builder reads them from the environment.
fn build_client(mut builder: ClientBuilder, url: &Url, ca: Option<&Path>) -> Result<Client, BoxError> {
    let mut tls = match external::client(ca) {
        // Plain HTTP must work on hosts without a trust store.
        Err(_) if url.scheme() == "http" => ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth(),
        tls => tls?,
    };
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    if url.host_str().is_some_and(is_loopback) {
        builder = builder.no_proxy();
    }
    Ok(builder
        .tls_backend_preconfigured(tls)
        .redirect(Policy::none())
        .build()?)
}

fn is_loopback(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback(),
        Err(_) => host.trim_end_matches('.').rsplit('.').next() == Some("localhost"),
    }
}

/// Runs a request. Errors identify the server only as `target`.
async fn with_timeout<T>(
    target: &str,
    timeout: Duration,
    request: impl Future<Output = Result<T, BoxError>>,
) -> Result<T, Error> {
    match tokio::time::timeout(timeout, request).await {
        Ok(result) => result.map_err(|error| Error::http(target, describe(error))),
        Err(_) => Err(Error::http(
            target,
            format!("no complete response within {timeout:?}"),
        )),
    }
}

/// Formats an error and its causes without the request URL, which may be a secret.
fn describe(error: BoxError) -> String {
    let error: BoxError = match error.downcast::<reqwest::Error>() {
        Ok(error) => Box::new(error.without_url()),
        Err(other) => other,
    };
    let causes = iter::successors(error.source(), |&cause| cause.source());
    causes.fold(error.to_string(), |message, cause| format!("{message}: {cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_hosts_are_recognized_by_name_and_address() {
        for host in [
            "localhost",
            "localhost.",
            "a.localhost",
            "127.0.0.2",
            "[::1]",
            "[::ffff:7f00:1]",
        ] {
            assert!(is_loopback(host), "{host}");
        }
        for host in ["localhost.example.org", "notlocalhost", "192.0.2.1"] {
            assert!(!is_loopback(host), "{host}");
        }
    }
}
