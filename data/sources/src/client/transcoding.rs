//! Supports the objects that Google Cloud Storage stores with `Content-Encoding: gzip`.
//!
//! It decompresses them as it sends them (*decompressive transcoding*). Such a response ignores ranges, and may lack the
//! `Content-Length` and `ETag` that `object_store` requires. This HTTP client fills those in from the stored object, and marks the
//! response as [`Transcoded`].

use std::sync::OnceLock;
use std::time::Duration;

use async_trait::async_trait;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};

/// How long the download of a transcoded object may stall.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The required headers, each with the header of the stored object that can replace it.
const REPLACEMENTS: [(&str, &str); 2] = [
    ("content-length", "x-goog-stored-content-length"),
    ("etag", "x-goog-generation"),
];

/// In the extensions of a response: the object can only be read whole, and its size is not that of its content. In those of a
/// request: the download may take any time, as long as it makes progress.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Transcoded;

/// Creates the HTTP clients of a store.
#[derive(Debug)]
pub(super) struct TranscodingConnector;

impl HttpConnector for TranscodingConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Service {
            client: ReqwestConnector::default().connect(options)?,
            options: options.clone(),
            streaming: OnceLock::new(),
        }))
    }
}

#[derive(Debug)]
struct Service {
    client: HttpClient,
    options: ClientOptions,
    /// A client without a limit on a request's duration. Created on first use, because that loads the trust store.
    streaming: OnceLock<HttpClient>,
}

impl Service {
    fn streaming_client(&self) -> Result<&HttpClient, HttpError> {
        if let Some(client) = self.streaming.get() {
            return Ok(client);
        }
        let options = self.options.clone();
        let options = options.with_timeout_disabled().with_read_timeout(READ_TIMEOUT);
        let client = ReqwestConnector::default().connect(&options);
        let client = client.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        Ok(self.streaming.get_or_init(|| client))
    }
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_streamed = request.extensions().get::<Transcoded>().is_some();
        let client = if is_streamed { self.streaming_client()? } else { &self.client };
        let mut response = client.execute(request).await?;
        let encoding = response.headers().get("x-goog-stored-content-encoding");
        if encoding.is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"gzip")) {
            for (required, stored) in REPLACEMENTS {
                if let Some(value) = response.headers().get(stored).cloned() {
                    response.headers_mut().entry(required).or_insert(value);
                }
            }
            response.extensions_mut().insert(Transcoded);
        }
        Ok(response)
    }
}
