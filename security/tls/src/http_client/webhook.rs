//! Posts JSON to a webhook. The URL's path and query may be secrets, so delivery errors and `Debug` show only the host.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, StatusCode, Uri};
use reqwest::{Client, ClientBuilder, Url};

use super::{BoxError, build_client, parse_url, with_timeout};
use crate::error::Error;

/// An HTTP or HTTPS endpoint that accepts JSON.
#[derive(Clone, PartialEq, Eq)]
pub struct Webhook {
    url: Uri,
    ca: Option<PathBuf>,
}

/// A failed delivery.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct DeliveryError {
    error: Error,
    /// The response's `Retry-After` header: a number of seconds or an HTTP date.
    pub retry_after: Option<String>,
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Webhook({})", self.host())
    }
}

impl Webhook {
    /// Validates `url`. An HTTPS server is verified against the CA bundle `ca`, or by default the system trust store.
    ///
    /// # Errors
    /// If the URL is not HTTP or HTTPS, has no host, or contains credentials.
    pub fn new(url: &str, ca: Option<PathBuf>) -> Result<Self, Error> {
        let url = parse_url(url, &["https", "http"])?;
        Ok(Self { url, ca })
    }

    /// The host, with the port if the URL has one.
    pub fn host(&self) -> &str {
        self.url.authority().map_or("", |authority| authority.as_str())
    }

    /// The URL without its query. The path may hold a secret, so it must not be shown.
    pub fn location(&self) -> String {
        let scheme = self.url.scheme_str().unwrap_or_default();
        format!("{scheme}://{}{}", self.host(), self.url.path())
    }

    /// Posts a JSON body with additional headers. The response body is not read.
    ///
    /// # Errors
    /// If the request fails or times out, or the status is not 2xx.
    pub async fn send(
        &self,
        headers: HeaderMap,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<(), DeliveryError> {
        self.send_with(Client::builder(), headers, body, timeout).await
    }

    async fn send_with(
        &self,
        builder: ClientBuilder,
        headers: HeaderMap,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<(), DeliveryError> {
        let (error, retry_after) =
            match with_timeout(self.host(), timeout, self.post(builder, headers, body)).await {
                Ok((status, _)) if status.is_success() => return Ok(()),
                Ok((status, retry_after)) => (
                    Error::http(self.host(), format!("the server returned {status}")),
                    retry_after,
                ),
                Err(error) => (error, None),
            };
        Err(DeliveryError { error, retry_after })
    }

    /// Returns the response's status and `Retry-After` header.
    async fn post(
        &self,
        builder: ClientBuilder,
        headers: HeaderMap,
        body: Vec<u8>,
    ) -> Result<(StatusCode, Option<String>), BoxError> {
        let url = Url::parse(&self.url.to_string())?;
        let client = build_client(builder, &url, self.ca.as_deref())?;
        let request = client.post(url).header(CONTENT_TYPE, "application/json");
        let response = request.headers(headers).body(body).send().await?;
        let retry_after = response
            .headers()
            .get(RETRY_AFTER)
            .and_then(|value| value.to_str().ok());
        Ok((response.status(), retry_after.map(str::to_owned)))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    /// Responds to one request with this status line. Returns the URL and the raw request.
    async fn mock_server(line: &'static str) -> (String, tokio::task::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}/secret", listener.local_addr().unwrap());
        let served = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            let is_tunnel =
                |request: &[u8]| request.starts_with(b"CONNECT") && request.ends_with(b"\r\n\r\n");
            while !request.ends_with(b"{}") && !is_tunnel(&request) {
                stream.read_buf(&mut request).await.unwrap();
            }
            let response = format!("HTTP/1.1 {line}\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(response.as_bytes()).await.unwrap();
            String::from_utf8(request).unwrap()
        });
        (address, served)
    }

    #[tokio::test]
    async fn headers_are_sent_and_status_errors_omit_the_path() {
        let (address, served) = mock_server("204 No Content").await;
        let headers =
            HeaderMap::from_iter([(http::HeaderName::from_static("webhook-id"), "7".parse().unwrap())]);
        let webhook = Webhook::new(&address, None).unwrap();
        webhook.send(headers, b"{}".to_vec(), TIMEOUT).await.unwrap();
        let request = served.await.unwrap();
        assert!(
            request.starts_with("POST /secret HTTP/1.1") && request.contains("webhook-id: 7"),
            "{request}"
        );

        let (address, _served) = mock_server("403 Forbidden").await;
        let webhook = Webhook::new(&address, None).unwrap();
        let error = webhook
            .send(HeaderMap::new(), b"{}".to_vec(), TIMEOUT)
            .await
            .unwrap_err();
        let error = error.to_string();
        assert!(error.contains("403") && !error.contains("secret"), "{error}");
    }

    #[tokio::test]
    async fn retry_after_is_returned_with_the_error() {
        let (address, _served) = mock_server("429 Too Many Requests\r\nretry-after: 30").await;
        let webhook = Webhook::new(&address, None).unwrap();
        let sent = webhook.send(HeaderMap::new(), b"{}".to_vec(), TIMEOUT).await;
        assert_eq!(sent.unwrap_err().retry_after.as_deref(), Some("30"));
    }

    async fn send_with_proxy(webhook: Webhook, proxy: &str) -> Result<(), DeliveryError> {
        let builder = Client::builder().proxy(reqwest::Proxy::all(proxy).unwrap());
        webhook
            .send_with(builder, HeaderMap::new(), b"{}".to_vec(), TIMEOUT)
            .await
    }

    #[tokio::test]
    async fn plain_http_uses_the_proxy_and_needs_no_trust_store() {
        let (proxy, served) = mock_server("204 No Content").await;
        let webhook = Webhook::new("http://hooks.invalid/x", Some("missing.crt".into())).unwrap();
        send_with_proxy(webhook, &proxy).await.unwrap();
        let request = served.await.unwrap();
        assert!(request.starts_with("POST http://hooks.invalid/x "), "{request}");
    }

    #[tokio::test]
    async fn https_is_tunneled_and_neither_proxy_nor_error_sees_the_path() {
        let ca = tempfile::NamedTempFile::new().unwrap();
        let authority = crate::CertificateAuthority::create("hooks", Duration::from_secs(3_600)).unwrap();
        std::fs::write(ca.path(), authority.certificate).unwrap();
        let (proxy, served) = mock_server("403 Forbidden").await;
        let webhook = Webhook::new("https://hooks.invalid/secret", Some(ca.path().to_owned())).unwrap();
        let error = send_with_proxy(webhook, &proxy).await.unwrap_err().to_string();
        assert!(error.contains("tunnel") && !error.contains("secret"), "{error}");
        let request = served.await.unwrap();
        assert!(request.starts_with("CONNECT hooks.invalid:443 "), "{request}");
        assert!(!request.contains("secret"), "{request}");
    }

    #[tokio::test]
    async fn loopback_bypasses_the_proxy() {
        let (proxy, _proxied) = mock_server("502 Bad Gateway").await;
        let (url, _served) = mock_server("204 No Content").await;
        send_with_proxy(Webhook::new(&url, None).unwrap(), &proxy)
            .await
            .unwrap();
    }

    #[test]
    fn a_url_needs_a_host_and_no_credentials() {
        assert_eq!(
            Webhook::new("http://127.0.0.1:9093/x", None).unwrap().host(),
            "127.0.0.1:9093"
        );
        for address in ["ftp://host/", "http://ada:secret@host/", "host"] {
            assert!(Webhook::new(address, None).is_err(), "{address}");
        }
    }
}
