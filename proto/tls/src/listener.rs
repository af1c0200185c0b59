//! Takes connections from a port: many handshakes at one time, and none for longer than a moment, so that nobody holds up the others
//! by saying nothing.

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

/// Handshakes at one time; other connections wait in the system's queue.
const HANDSHAKES_MAX: usize = 256;
/// How long one may take.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);
/// Pause after the system gives no connection, above all because too many files are open.
const PAUSE: Duration = Duration::from_millis(100);

/// A connection after its handshake.
#[derive(Debug)]
pub struct Accepted {
    /// The encrypted stream.
    pub stream: TlsStream<TcpStream>,
    /// Who is at its other end.
    pub arrived: Arrived,
}

/// Where a connection comes from, and whose it is. Every request of the connection carries it.
#[derive(Debug, Clone)]
pub struct Arrived {
    /// Where it comes from.
    pub from: SocketAddr,
    /// Whom the certificate of the other side is for, if it has shown one.
    pub subject: Option<Arc<Subject>>,
}

/// Who may connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Callers {
    /// Everybody; who shows a certificate is known by it.
    All,
    /// Nodes of the cluster.
    Nodes,
}

/// The connections of a port, until the stream is dropped.
pub fn accept(
    listener: TcpListener,
    identity: Identity,
    callers: Callers,
) -> ReceiverStream<io::Result<Accepted>> {
    let (sender, accepted) = mpsc::channel(HANDSHAKES_MAX);
    tokio::spawn(async move {
        let room = Arc::new(Semaphore::new(HANDSHAKES_MAX));
        loop {
            let next = async {
                let place = Arc::clone(&room).acquire_owned().await;
                (place.expect("nobody closes it"), listener.accept().await)
            };
            let (place, connection) = tokio::select! {
                next = next => next,
                () = sender.closed() => return,
            };
            match connection {
                Ok((stream, from)) => {
                    let (identity, sender) = (identity.clone(), sender.clone());
                    tokio::spawn(async move {
                        if let Some(accepted) = handshake(stream, from, (&identity, callers), place).await {
                            // An error means that the port is closed.
                            let _ = sender.send(Ok(accepted)).await;
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "no connection can be taken");
                    // sleep: no event tells when the system has room again.
                    sleep(PAUSE).await;
                }
            }
        }
    });
    ReceiverStream::new(accepted)
}

/// `None` if the other side is refused; it learns why by an alert.
async fn handshake(
    stream: TcpStream,
    from: SocketAddr,
    (identity, callers): (&Identity, Callers),
    _place: OwnedSemaphorePermit,
) -> Option<Accepted> {
    // A small answer must not wait for more to send. A connection that is gone fails in the handshake.
    let _ = stream.set_nodelay(true);
    let loaded = identity.current();
    let (open, closed) = loaded.servers.as_ref()?;
    let config = match callers {
        Callers::All => open,
        Callers::Nodes => closed,
    };
    let shaken = timeout(
        HANDSHAKE_WITHIN,
        TlsAcceptor::from(Arc::clone(config)).accept(stream),
    )
    .await;
    let stream = match shaken {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => {
            tracing::debug!(%from, %error, "refused a connection");
            return None;
        }
        Err(_) => return None,
    };
    let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let subject = match shown.map(Subject::of).transpose() {
        Ok(subject) => subject,
        Err(error) => {
            tracing::warn!(%from, %error, "refused a certificate");
            return None;
        }
    };
    let is_node = subject.as_ref().and_then(Subject::node).is_some();
    if callers == Callers::Nodes && !is_node {
        tracing::warn!(%from, "refused a connection that is not of a node");
        return None;
    }
    let subject = subject.map(Arc::new);
    Some(Accepted {
        stream,
        arrived: Arrived { from, subject },
    })
}
