//! Reads a document at an https address that an operator has named, such as the keys of an identity provider.
//!
//! Invariants: the server has to prove its name; it learns nothing but the address; its answer has a limit in size and time; and it cannot
//! send the reader anywhere else, because redirections are not followed.

mod webhook;

use std::error::Error as StdError;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use http::header::{ACCEPT, HOST};
use http::uri::Authority;
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1::handshake;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::connector::named;
use crate::error::Error;
use crate::outside;

pub use webhook::Webhook;

type BoxError = Box<dyn StdError + Send + Sync>;

/// The port where the address names none.
const PORT: u16 = 443;

/// A document at an https address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Website {
    address: Uri,
    ca: Option<PathBuf>,
}

impl fmt::Display for Website {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.address, f)
    }
}

impl Website {
    /// The document at this address. Its server is believed if an authority in the file `ca` has signed its certificate; without one, the
    /// authorities of the operating system count.
    ///
    /// # Errors
    /// When the address is not `https://HOST...`, or has a user's name in it.
    pub fn new(address: &str, ca: Option<PathBuf>) -> Result<Self, Error> {
        // What stands before an `@` may be a password.
        let shown = address.rsplit('@').next().unwrap_or_default();
        let wrong = |reason: &str| Error::website(shown, reason.to_owned());
        let address: Uri = address
            .parse()
            .map_err(|_| wrong("it is no address of a document"))?;
        if address.scheme_str() != Some("https") {
            return Err(wrong("only https is read"));
        }
        let is_host =
            |authority: &Authority| !authority.host().is_empty() && !authority.as_str().contains('@');
        if !address.authority().is_some_and(is_host) {
            return Err(wrong("it has to name a host, and nobody's user or password"));
        }
        Ok(Self { address, ca })
    }

    /// Reads the document, if it comes within this time and has at most so many bytes.
    ///
    /// # Errors
    /// When it does not, or when its server cannot be reached or is not believed.
    pub async fn read(&self, bytes_max: usize, within: Duration) -> Result<Vec<u8>, Error> {
        let failed = |reason: String| Error::website(&self.to_string(), reason);
        match timeout(within, self.exchange(bytes_max)).await {
            Ok(read) => read.map_err(|error| failed(error.to_string())),
            Err(_) => Err(failed(format!("it has not come within {within:?}"))),
        }
    }

    async fn exchange(&self, bytes_max: usize) -> Result<Vec<u8>, BoxError> {
        let host = self.address.host().unwrap_or_default();
        let (name, config) = (named(host)?, self.config()?);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let port = self.address.port_u16().unwrap_or(PORT);
        let stream = TcpStream::connect((host, port)).await?;
        let stream = TlsConnector::from(config).connect(name, stream).await?;
        let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
        let path = self.address.path_and_query().map_or("/", |path| path.as_str());
        let authority = self
            .address
            .authority()
            .map_or("", |authority| authority.as_str());
        let request = Request::get(path)
            .header(HOST, authority)
            .header(ACCEPT, "application/json")
            .body(Empty::<Bytes>::new())?;
        let answered = async move {
            let response = sender.send_request(request).await?;
            match response.status() {
                StatusCode::OK => {}
                status if status.is_redirection() => {
                    return Err("it is somewhere else, and redirections are not followed".into());
                }
                status => return Err(format!("the server answers {status}").into()),
            }
            let whole = Limited::new(response.into_body(), bytes_max).collect().await?;
            Ok::<_, BoxError>(whole.to_bytes().to_vec())
        };
        // The connection ends when nobody uses it any more; what it ended with is in the answer.
        let (answer, _) = tokio::join!(answered, connection);
        answer
    }

    fn config(&self) -> Result<Arc<ClientConfig>, Error> {
        let mut config = outside::client(self.ca.as_deref())?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }
}
