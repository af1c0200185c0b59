//! TLS listener. Handshakes run concurrently and time out, so a stalled client cannot block others.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_stream::wrappers::ReceiverStream;

pub use tokio_rustls::server::TlsStream;

use crate::identity::Identity;
use crate::subject::Subject;

/// Maximum concurrent handshakes. Further connections wait in the listen backlog.
const HANDSHAKES_MAX: usize = 256;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed accept, usually caused by the open file limit.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A connection after its handshake.
#[derive(Debug)]
pub struct AcceptedConnection {
    /// The encrypted stream.
    pub stream: TlsStream<TcpStream>,
    /// The remote address and identity.
    pub info: TlsConnectInfo,
}

/// A connection's remote address and identity, attached to each of its requests.
#[derive(Debug, Clone)]
pub struct TlsConnectInfo {
    /// The remote address.
    pub from: SocketAddr,
    /// The subject of the client certificate, if one was presented.
    pub subject: Option<Arc<Subject>>,
}

/// Who may connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Callers {
    /// Any client. A certificate, if presented, identifies it.
    All,
    /// Nodes of the cluster.
    Nodes,
}

/// Accepts connections until the returned stream is dropped.
pub fn accept(
    listener: TcpListener,
    identity: Identity,
    callers: Callers,
) -> ReceiverStream<io::Result<AcceptedConnection>> {
    let (sender, accepted) = mpsc::channel(HANDSHAKES_MAX);
    tokio::spawn(async move {
        let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
        loop {
            let next = async {
                let permit = Arc::clone(&handshakes).acquire_owned().await;
                (
                    permit.expect("the semaphore is never closed"),
                    listener.accept().await,
                )
            };
            let (permit, connection) = tokio::select! {
                next = next => next,
                () = sender.closed() => return,
            };
            match connection {
                Ok((stream, from)) => {
                    let identity = identity.clone();
                    let sender = sender.clone();
                    tokio::spawn(async move {
                        if let Some(accepted) = handshake(stream, from, &identity, callers, permit).await {
                            // An error means that the port is closed.
                            let _ = sender.send(Ok(accepted)).await;
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection");
                    // sleep: there is no notification when resources become available.
                    sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    });
    ReceiverStream::new(accepted)
}

/// Returns `None` if the client is rejected. A TLS alert gives it the reason.
async fn handshake(
    stream: TcpStream,
    from: SocketAddr,
    identity: &Identity,
    callers: Callers,
    _permit: OwnedSemaphorePermit,
) -> Option<AcceptedConnection> {
    // Do not delay small responses. A closed connection fails in the handshake.
    let _ = stream.set_nodelay(true);
    let loaded = identity.current();
    let (optional_auth, required_auth) = loaded.servers.as_ref()?;
    let config = match callers {
        Callers::All => optional_auth,
        Callers::Nodes => required_auth,
    };
    let result = timeout(
        HANDSHAKE_TIMEOUT,
        TlsAcceptor::from(Arc::clone(config)).accept(stream),
    )
    .await;
    let stream = match result {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => {
            tracing::debug!(%from, %error, "rejected a connection");
            return None;
        }
        Err(_) => return None,
    };
    let presented = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let subject = match presented.map(Subject::from_certificate).transpose() {
        Ok(subject) => subject,
        Err(error) => {
            tracing::warn!(%from, %error, "rejected a certificate");
            return None;
        }
    };
    let is_node = subject.as_ref().and_then(Subject::node).is_some();
    if callers == Callers::Nodes && !is_node {
        tracing::warn!(%from, "rejected a connection without a node certificate");
        return None;
    }
    let subject = subject.map(Arc::new);
    Some(AcceptedConnection {
        stream,
        info: TlsConnectInfo { from, subject },
    })
}
