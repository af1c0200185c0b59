//! An identity provider: its discovery document, its keys and the HTTP client for its endpoints.

use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use covey_tls::HttpsResource;
use futures::future::BoxFuture;
use http::{HeaderMap, StatusCode};
use openidconnect::{
    AsyncHttpClient, AuthUrl, DeviceAuthorizationUrl, HttpRequest, HttpResponse, IssuerUrl, TokenUrl,
};
use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;

use crate::error::{Error, printable};

/// The timeout and the response size limit of each request.
const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// How long a discovery document is used before it is fetched again.
const METADATA_TTL: Duration = Duration::from_secs(600);

/// An identity provider. It is contacted on first use, and clones share its discovery document.
#[derive(Debug, Clone)]
pub struct Provider {
    issuer: IssuerUrl,
    ca: Option<PathBuf>,
    discovery: HttpsResource,
    cached: Arc<Mutex<Option<Discovered>>>,
}

#[derive(Debug, Clone)]
struct Discovered {
    at: Instant,
    metadata: Arc<Metadata>,
}

/// The discovery document. The library's type requires an authorization endpoint, which Kubernetes does not have.
#[derive(Debug, Deserialize)]
pub(crate) struct Metadata {
    issuer: String,
    jwks_uri: String,
    pub(crate) authorization_endpoint: Option<AuthUrl>,
    pub(crate) token_endpoint: Option<TokenUrl>,
    pub(crate) device_authorization_endpoint: Option<DeviceAuthorizationUrl>,
    pub(crate) revocation_endpoint: Option<String>,
    pub(crate) code_challenge_methods_supported: Option<Vec<String>>,
}

impl Provider {
    /// Validates an issuer URL. The provider is verified against the CA bundle `ca`, or by default the system trust store.
    ///
    /// # Errors
    /// If the URL is neither HTTPS nor on loopback, or has credentials, a query or a fragment.
    pub fn new(issuer: &str, ca: Option<PathBuf>) -> Result<Self, Error> {
        let address = format!(
            "{}/.well-known/openid-configuration",
            issuer.trim_end_matches('/')
        );
        let discovery = HttpsResource::allowing_loopback(&address, ca.clone())
            .map_err(|error| Error::Invalid(error.to_string()))?;
        let url = match IssuerUrl::new(issuer.to_owned()) {
            Ok(url) if !issuer.contains(['?', '#']) => url,
            _ => {
                let issuer = printable(issuer);
                let reason = format!("`{issuer}` must be a URL without a query or fragment");
                return Err(Error::Invalid(reason));
            }
        };
        Ok(Self {
            issuer: url,
            ca,
            discovery,
            cached: Arc::default(),
        })
    }

    /// Fetches the provider's JSON Web Key Set (JWKS).
    ///
    /// # Errors
    /// If discovery or the request fails.
    pub fn fetch_keys(&self) -> BoxFuture<'_, Result<Vec<u8>, Error>> {
        Box::pin(async move {
            let metadata = self.metadata().await?;
            read(&self.endpoint(&metadata.jwks_uri)?).await
        })
    }

    pub(crate) fn issuer(&self) -> &IssuerUrl {
        &self.issuer
    }

    /// The discovery document. An outdated one stays in use while discovery fails.
    pub(crate) async fn metadata(&self) -> Result<Arc<Metadata>, Error> {
        let cached = self.cached().clone();
        if let Some(fresh) = cached.as_ref().filter(|it| it.at.elapsed() < METADATA_TTL) {
            return Ok(Arc::clone(&fresh.metadata));
        }
        let fetched = read(&self.discovery).await;
        match fetched.and_then(|document| self.parse_metadata(&document)) {
            Ok(metadata) => {
                let metadata = Arc::new(metadata);
                *self.cached() = Some(Discovered {
                    at: Instant::now(),
                    metadata: Arc::clone(&metadata),
                });
                Ok(metadata)
            }
            Err(error) => cached.map(|outdated| outdated.metadata).ok_or(error),
        }
    }

    fn parse_metadata(&self, document: &[u8]) -> Result<Metadata, Error> {
        let metadata: Metadata = serde_json::from_slice(document).map_err(|error| {
            let reason = printable(&error.to_string());
            Error::Unusable(format!(
                "`{}` is not a discovery document: {reason}",
                self.discovery
            ))
        })?;
        let expected = self.issuer.as_str();
        if metadata.issuer != expected {
            let found = printable(&metadata.issuer);
            return Err(Error::Unusable(format!(
                "its issuer is `{found}`, but `{expected}` is configured; they must be identical"
            )));
        }
        Ok(metadata)
    }

    /// Validates a URL from the discovery document. An HTTPS provider cannot direct requests to a plain HTTP port.
    pub(crate) fn endpoint(&self, url: &str) -> Result<HttpsResource, Error> {
        let resource = match self.issuer.url().scheme() {
            "http" => HttpsResource::allowing_loopback(url, self.ca.clone()),
            _ => HttpsResource::new(url, self.ca.clone()),
        };
        resource.map_err(|error| Error::Unusable(printable(&error.to_string())))
    }

    /// Sends a POST request. Client errors are returned as responses, because their body has the reason.
    pub(crate) fn post<'a>(
        &'a self,
        url: &'a str,
        headers: HeaderMap,
        body: Vec<u8>,
    ) -> BoxFuture<'a, Result<HttpResponse, Error>> {
        Box::pin(async move {
            let endpoint = self.endpoint(url)?;
            let response = endpoint.post(headers, body, RESPONSE_BYTES_MAX, TIMEOUT).await;
            let response = response.map_err(|error| Error::Unavailable(error.to_string()))?;
            let status = response.status();
            if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
                return Err(Error::Unavailable(format!("`{endpoint}` returned {status}")));
            }
            Ok(response)
        })
    }

    fn cached(&self) -> MutexGuard<'_, Option<Discovered>> {
        self.cached.lock()
    }
}

/// The library's OAuth 2.0 requests, all of which use POST.
impl<'c> AsyncHttpClient<'c> for Provider {
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<HttpResponse, Error>> + Send + 'c>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        let (head, body) = request.into_parts();
        let url = head.uri.to_string();
        let headers = head.headers;
        Box::pin(async move { self.post(&url, headers, body).await })
    }
}

async fn read(resource: &HttpsResource) -> Result<Vec<u8>, Error> {
    let fetched = resource.read(RESPONSE_BYTES_MAX, TIMEOUT).await;
    fetched.map_err(|error| Error::Unavailable(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_limited_to_a_provider_on_loopback() {
        for issuer in [
            "http://id.example.org",
            "id.example.org",
            "https://id.example.org?a=b",
        ] {
            assert!(Provider::new(issuer, None).is_err(), "{issuer}");
        }
        let local = Provider::new("http://127.0.0.1:8080/realms/ml", None).unwrap();
        assert!(local.endpoint("http://127.0.0.1:8080/token").is_ok());
        assert!(local.endpoint("http://id.example.org/token").is_err());
        let remote = Provider::new("https://id.example.org", None).unwrap();
        assert!(remote.endpoint("https://keys.example.org/jwks").is_ok());
        assert!(remote.endpoint("http://127.0.0.1:8080/token").is_err());
    }

    #[test]
    fn discovery_needs_only_keys_and_the_configured_issuer() {
        let document = br#"{"issuer": "https://id.example.org", "jwks_uri": "https://id.example.org/keys"}"#;
        let parse = |issuer: &str| Provider::new(issuer, None).unwrap().parse_metadata(document);
        assert!(parse("https://id.example.org").unwrap().token_endpoint.is_none());
        let error = parse("https://id.example.org/").unwrap_err().to_string();
        assert!(error.contains("must be identical"), "{error}");
    }
}
