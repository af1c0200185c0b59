//! A TLS connector for external gRPC servers, whose certificates are not signed by the cluster CA.

use std::error::Error as StdError;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tower_service::Service;

use crate::connector::parse_host;
use crate::error::Error;
use crate::external;

type BoxError = Box<dyn StdError + Send + Sync>;

/// Connects to the host and port of an `http://` address, verifies the host name, and negotiates HTTP/2.
#[derive(Clone)]
pub struct ExternalConnector {
    tcp: HttpConnector,
    config: Arc<ClientConfig>,
}

impl ExternalConnector {
    /// A connector that trusts the CAs in `ca`, or by default the system trust store.
    ///
    /// # Errors
    /// When the CA certificates cannot be read.
    pub fn new(ca: Option<&Path>) -> Result<Self, Error> {
        let mut config = external::client(ca)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self {
            tcp: HttpConnector::new(),
            config: Arc::new(config),
        })
    }
}

impl Service<Uri> for ExternalConnector {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.tcp.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, address: Uri) -> Self::Future {
        let name = parse_host(address.host().unwrap_or_default());
        let connecting = self.tcp.call(address);
        let tls = TlsConnector::from(Arc::clone(&self.config));
        Box::pin(async move {
            let name = name?;
            let stream = connecting.await?.into_inner();
            Ok(TokioIo::new(tls.connect(name, stream).await?))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use tokio::net::TcpListener;

    use super::*;
    use crate::{Callers, CertificateAuthority, Files, Holder, Identity, accept};

    #[tokio::test]
    async fn server_is_verified_against_the_given_ca() {
        let directory = tempfile::tempdir().unwrap();
        let validity = Duration::from_secs(3_600);
        let [ours, theirs] =
            ["ours", "theirs"].map(|name| CertificateAuthority::create(name, validity).unwrap());
        let authority = CertificateAuthority::open(&ours.certificate, &ours.key).unwrap();
        let holder = Holder::Node("collector".to_owned());
        let own = authority
            .sign(&holder, &["127.0.0.1".to_owned()], validity)
            .unwrap();
        let [ca, other_ca, certificate, key] =
            ["ca", "other", "crt", "key"].map(|name| directory.path().join(name));
        fs::write(&ca, ours.certificate).unwrap();
        fs::write(&other_ca, theirs.certificate).unwrap();
        fs::write(&certificate, own.certificate).unwrap();
        fs::write(&key, own.key).unwrap();
        let files = Files {
            ca: ca.clone(),
            own: Some((certificate, key)),
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address: Uri = format!("http://{}", listener.local_addr().unwrap())
            .parse()
            .unwrap();
        let _accepted = accept(listener, Identity::open(files).unwrap(), Callers::Nodes);
        let mut trusting = ExternalConnector::new(Some(&ca)).unwrap();
        let stream = trusting.call(address.clone()).await.unwrap().into_inner();
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(b"h2".as_slice()));
        let mut distrusting = ExternalConnector::new(Some(&other_ca)).unwrap();
        let error = distrusting.call(address).await.unwrap_err();
        assert!(error.to_string().contains("certificate"), "{error}");
    }
}
