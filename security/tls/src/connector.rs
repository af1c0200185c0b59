//! TLS client connector.

use std::error::Error as StdError;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tower_service::Service;

use crate::identity::Identity;
use crate::subject::Subject;

type BoxError = Box<dyn StdError + Send + Sync>;
type Connected = TokioIo<TlsStream<TcpStream>>;
/// Validates the subject of the server certificate.
type Check = Arc<dyn Fn(&Subject) -> Result<(), BoxError> + Send + Sync>;

/// Connects over TCP, verifies the server's host name and cluster, and presents the client certificate.
#[derive(Clone)]
pub struct Connector {
    tcp: HttpConnector,
    identity: Identity,
    check: Option<Check>,
}

impl Connector {
    /// Wraps a TCP connector.
    pub fn new(mut tcp: HttpConnector, identity: Identity) -> Self {
        // Nagle's algorithm would delay the second part of a small request by up to 40 ms.
        tcp.set_nodelay(true);
        Self {
            tcp,
            identity,
            check: None,
        }
    }

    /// Adds a check of the server certificate's subject. If it fails, the connection is closed before any data is sent.
    #[must_use]
    pub fn with_subject_check(
        self,
        check: impl Fn(&Subject) -> Result<(), BoxError> + Send + Sync + 'static,
    ) -> Self {
        Self {
            check: Some(Arc::new(check)),
            ..self
        }
    }
}

impl Service<Uri> for Connector {
    type Response = Connected;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Connected, BoxError>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.tcp.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, address: Uri) -> Self::Future {
        let name = server_name(&address);
        let connecting = self.tcp.call(address);
        let config = Arc::clone(&self.identity.current().client);
        let check = self.check.clone();
        Box::pin(async move {
            let name = name?;
            let stream = connecting.await?.into_inner();
            let stream = TlsConnector::from(config).connect(name, stream).await?;
            if let Some(check) = check {
                let presented = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
                check(&Subject::from_certificate(
                    presented.ok_or("the server presented no certificate")?,
                )?)?;
            }
            Ok(TokioIo::new(stream))
        })
    }
}

/// The host name that the server certificate must match.
fn server_name(address: &Uri) -> Result<ServerName<'static>, BoxError> {
    parse_host(address.host().unwrap_or_default())
}

/// Parses a host name or IP address. IPv6 addresses may be bracketed.
pub(crate) fn parse_host(host: &str) -> Result<ServerName<'static>, BoxError> {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    Ok(ServerName::try_from(host.to_owned())?)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::net::Ipv4Addr;
    use std::path::Path;
    use std::time::Duration;

    use tokio::net::TcpListener;
    use tokio_stream::StreamExt as _;

    use super::*;
    use crate::{Callers, CertificateAuthority, Files, Holder, accept};

    /// A node of a new cluster, with its files in this directory.
    fn node(directory: &Path) -> Identity {
        let validity = Duration::from_secs(3_600);
        let ca = CertificateAuthority::create("ours", validity).unwrap();
        let authority = CertificateAuthority::open(&ca.certificate, &ca.key).unwrap();
        let holder = Holder::Node("covey-2".to_owned());
        let own = authority
            .sign(&holder, &["127.0.0.1".to_owned()], validity)
            .unwrap();
        let [ca_path, certificate, key] = ["ca", "crt", "key"].map(|name| directory.join(name));
        fs::write(&ca_path, ca.certificate).unwrap();
        fs::write(&certificate, own.certificate).unwrap();
        fs::write(&key, own.key).unwrap();
        Identity::open(Files {
            ca: ca_path,
            own: Some((certificate, key)),
        })
        .unwrap()
    }

    #[tokio::test]
    async fn server_with_unexpected_subject_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let identity = node(directory.path());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address: Uri = format!("http://{}", listener.local_addr().unwrap())
            .parse()
            .unwrap();
        let mut accepted = accept(listener, identity.clone(), Callers::Nodes);
        let expecting = |name: &'static str| {
            let connector = Connector::new(HttpConnector::new(), identity.clone());
            connector.with_subject_check(move |presented| {
                if presented.node() == Some(name) {
                    Ok(())
                } else {
                    Err(format!("this is {presented}").into())
                }
            })
        };
        expecting("covey-2").call(address.clone()).await.unwrap();
        let connection = accepted.next().await.unwrap().unwrap();
        assert_eq!(connection.info.subject.unwrap().node(), Some("covey-2"));
        let error = expecting("covey-3").call(address).await.unwrap_err();
        assert_eq!(error.to_string(), "this is node covey-2 of cluster ours");
    }

    #[test]
    fn server_name_is_a_host_name_or_ip_address() {
        for (address, name) in [
            ("http://covey-1:7401", "covey-1"),
            ("http://10.0.0.1:7401", "10.0.0.1"),
            ("http://[::1]:7401", "::1"),
        ] {
            let actual = server_name(&address.parse().unwrap()).unwrap();
            assert_eq!(actual.to_str(), name);
        }
        assert!(server_name(&"/no-host".parse().unwrap()).is_err());
    }
}
