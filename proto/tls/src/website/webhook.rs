//! Sends a document to an address that an operator has named, such as an alert to the people on call.
//!
//! Invariants: a server at an https address has to prove its name; redirections are not followed; the address, whose path may be a
//! secret, is in no error.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use http::header::{CONTENT_TYPE, HOST};
use http::{HeaderMap, Request};
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::client::conn::http1::handshake;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::{BoxError, PORT, Website};
use crate::connector::named;
use crate::error::Error;

/// The port of an http address that names none.
const PLAIN_PORT: u16 = 80;

/// An address that takes documents.
#[derive(Clone, PartialEq, Eq)]
pub struct Webhook {
    website: Website,
    /// Without TLS, for receivers on the same machine or network.
    is_plain: bool,
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Webhook({})", self.host())
    }
}

impl Webhook {
    /// The receiver at this http or https address. `ca` is as for [`Website::new`].
    ///
    /// # Errors
    /// When the address names no host, or has a user's name in it.
    pub fn new(address: &str, ca: Option<PathBuf>) -> Result<Self, Error> {
        let plain = address.strip_prefix("http://");
        let checked = plain.map(|rest| format!("https://{rest}"));
        Ok(Self {
            website: Website::new(checked.as_deref().unwrap_or(address), ca)?,
            is_plain: plain.is_some(),
        })
    }

    /// The host and the port, if one is named.
    pub fn host(&self) -> &str {
        let authority = self.website.address.authority();
        authority.map_or("", |authority| authority.as_str())
    }

    /// Sends a document in JSON with these headers. It has arrived if the server answers so within this time.
    ///
    /// # Errors
    /// When the server cannot be reached, is not believed, or refuses.
    pub async fn send(&self, headers: HeaderMap, document: Vec<u8>, within: Duration) -> Result<(), Error> {
        let failed = |reason: String| Error::website(self.host(), reason);
        match timeout(within, self.exchange(headers, document)).await {
            Ok(sent) => sent.map_err(|error| failed(error.to_string())),
            Err(_) => Err(failed(format!("it has not answered within {within:?}"))),
        }
    }

    async fn exchange(&self, headers: HeaderMap, document: Vec<u8>) -> Result<(), BoxError> {
        let address = &self.website.address;
        let host = address.host().unwrap_or_default();
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        let port = if self.is_plain { PLAIN_PORT } else { PORT };
        let stream = TcpStream::connect((bare, address.port_u16().unwrap_or(port))).await?;
        let path = address.path_and_query().map_or("/", |path| path.as_str());
        let mut request = Request::post(path)
            .header(HOST, self.host())
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(Bytes::from(document)))?;
        request.headers_mut().extend(headers);
        if self.is_plain {
            return post(stream, request).await;
        }
        let connector = TlsConnector::from(self.website.config()?);
        post(connector.connect(named(host)?, stream).await?, request).await
    }
}

async fn post<S>(stream: S, request: Request<Full<Bytes>>) -> Result<(), BoxError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
    let answered = async move {
        let status = sender.send_request(request).await?.status();
        match status.is_success() {
            true => Ok::<_, BoxError>(()),
            false => Err(format!("the server answers {status}").into()),
        }
    };
    // The connection ends when nobody uses it any more; what it ended with is in the answer.
    let (answer, _) = tokio::join!(answered, connection);
    answer
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    const SOON: Duration = Duration::from_secs(10);

    /// A server that answers one request with this line. Returns its address, and the request as it came.
    async fn answering(line: &'static str) -> (String, tokio::task::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}/secret", listener.local_addr().unwrap());
        let served = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"{}") {
                stream.read_buf(&mut request).await.unwrap();
            }
            let answer = format!("HTTP/1.1 {line}\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(answer.as_bytes()).await.unwrap();
            String::from_utf8(request).unwrap()
        });
        (address, served)
    }

    #[tokio::test]
    async fn a_document_arrives_with_its_headers_or_the_refusal_is_told_without_the_path() {
        let (address, served) = answering("204 No Content").await;
        let headers =
            HeaderMap::from_iter([(http::HeaderName::from_static("webhook-id"), "7".parse().unwrap())]);
        let webhook = Webhook::new(&address, None).unwrap();
        webhook.send(headers, b"{}".to_vec(), SOON).await.unwrap();
        let request = served.await.unwrap();
        assert!(
            request.starts_with("POST /secret HTTP/1.1") && request.contains("webhook-id: 7"),
            "{request}"
        );

        let (address, _served) = answering("403 Forbidden").await;
        let webhook = Webhook::new(&address, None).unwrap();
        let refused = webhook
            .send(HeaderMap::new(), b"{}".to_vec(), SOON)
            .await
            .unwrap_err();
        let refused = refused.to_string();
        assert!(
            refused.contains("403") && !refused.contains("secret"),
            "{refused}"
        );
    }

    #[test]
    fn an_address_names_a_host_and_nobody() {
        assert_eq!(
            Webhook::new("http://127.0.0.1:9093/x", None).unwrap().host(),
            "127.0.0.1:9093"
        );
        for address in ["ftp://host/", "http://ada:secret@host/", "host"] {
            assert!(Webhook::new(address, None).is_err(), "{address}");
        }
    }
}
