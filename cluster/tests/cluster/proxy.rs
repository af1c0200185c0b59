//! A proxy that slows down or breaks the link to a node.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The properties of a link.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Way {
    /// Latency towards the node.
    pub(crate) there: Duration,
    /// Latency from the node.
    pub(crate) back: Duration,
    /// Bandwidth per connection and direction.
    pub(crate) bytes_per_second: f64,
}

/// Maximum in-flight chunks of up to 64 KiB before the sender blocks.
const PIECES_MAX: usize = 64;

/// Forwards the connections to `address` to a node.
pub(crate) struct Proxy {
    pub(crate) address: String,
    connections: Arc<Mutex<JoinSet<()>>>,
}

impl Proxy {
    /// A proxy that delays requests but not responses.
    pub(crate) async fn to(target: String, delay: Duration) -> Self {
        let way = Way {
            there: delay,
            back: Duration::ZERO,
            bytes_per_second: f64::INFINITY,
        };
        Self::along(way, target).await
    }

    pub(crate) async fn along(way: Way, target: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let connections = Arc::new(Mutex::new(JoinSet::new()));
        let theirs = Arc::clone(&connections);
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let Ok(far) = TcpStream::connect(&target).await else {
                    continue;
                };
                near.set_nodelay(true).unwrap();
                far.set_nodelay(true).unwrap();
                theirs.lock().unwrap().spawn(carry(near, far, way));
            }
        });
        Self { address, connections }
    }

    /// Breaks every connection. New ones can be made.
    pub(crate) fn break_all(&self) {
        self.connections.lock().unwrap().abort_all();
    }
}

async fn carry(near: TcpStream, far: TcpStream, way: Way) {
    let ((near_read, near_write), (far_read, far_write)) = (near.into_split(), far.into_split());
    let (there, arriving) = mpsc::channel(PIECES_MAX);
    let (back, answers) = mpsc::channel(PIECES_MAX);
    // The connection ends as soon as one of the four tasks does.
    tokio::select! {
        () = take(near_read, there, way.there) => {}
        () = give(arriving, far_write, way.bytes_per_second) => {}
        () = take(far_read, back, way.back) => {}
        () = give(answers, near_write, way.bytes_per_second) => {}
    }
}

async fn take(mut from: OwnedReadHalf, to: mpsc::Sender<(Instant, Vec<u8>)>, delay: Duration) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(count) = from.read(&mut buffer).await {
        let late = (Instant::now() + delay, buffer[..count].to_vec());
        if count == 0 || to.send(late).await.is_err() {
            return;
        }
    }
}

async fn give(
    mut waiting: mpsc::Receiver<(Instant, Vec<u8>)>,
    mut to: OwnedWriteHalf,
    bytes_per_second: f64,
) {
    let mut free = Instant::now();
    while let Some((due, bytes)) = waiting.recv().await {
        free = free.max(due) + Duration::from_secs_f64(bytes.len() as f64 / bytes_per_second);
        // The inner future never ends, so this always waits until `free`.
        let _ = tokio::time::timeout_at(free, std::future::pending::<()>()).await;
        if to.write_all(&bytes).await.is_err() {
            return;
        }
    }
}
