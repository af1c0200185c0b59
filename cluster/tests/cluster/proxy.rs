//! A proxy that slows down or breaks the link to a node.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The properties of a link.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LinkProfile {
    /// Latency towards the node.
    pub(crate) request_delay: Duration,
    /// Latency from the node.
    pub(crate) response_delay: Duration,
    /// Bandwidth per connection and direction.
    pub(crate) bytes_per_second: f64,
}

/// Maximum in-flight chunks of up to 64 KiB before the sender blocks.
const CHUNKS_MAX: usize = 64;

/// Forwards the connections to `address` to a node.
pub(crate) struct Proxy {
    pub(crate) address: String,
    connections: Arc<Mutex<JoinSet<()>>>,
}

impl Proxy {
    /// A proxy that delays requests but not responses.
    pub(crate) async fn with_delay(target: String, delay: Duration) -> Self {
        let profile = LinkProfile {
            request_delay: delay,
            response_delay: Duration::ZERO,
            bytes_per_second: f64::INFINITY,
        };
        Self::with_profile(profile, target).await
    }

    pub(crate) async fn with_profile(profile: LinkProfile, target: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let connections = Arc::new(Mutex::new(JoinSet::new()));
        let tasks = Arc::clone(&connections);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let Ok(upstream) = TcpStream::connect(&target).await else {
                    continue;
                };
                client.set_nodelay(true).unwrap();
                upstream.set_nodelay(true).unwrap();
                tasks.lock().spawn(forward(client, upstream, profile));
            }
        });
        Self { address, connections }
    }

    /// Breaks every connection. New ones can be made.
    pub(crate) fn break_all(&self) {
        self.connections.lock().abort_all();
    }
}

async fn forward(client: TcpStream, upstream: TcpStream, profile: LinkProfile) {
    let (client_read, client_write) = client.into_split();
    let (upstream_read, upstream_write) = upstream.into_split();
    let (request_sender, requests) = mpsc::channel(CHUNKS_MAX);
    let (response_sender, responses) = mpsc::channel(CHUNKS_MAX);
    // The connection ends as soon as one of the four tasks does.
    tokio::select! {
        () = read_delayed(client_read, request_sender, profile.request_delay) => {}
        () = write_throttled(requests, upstream_write, profile.bytes_per_second) => {}
        () = read_delayed(upstream_read, response_sender, profile.response_delay) => {}
        () = write_throttled(responses, client_write, profile.bytes_per_second) => {}
    }
}

async fn read_delayed(mut from: OwnedReadHalf, to: mpsc::Sender<(Instant, Vec<u8>)>, delay: Duration) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(count) = from.read(&mut buffer).await {
        let delayed = (Instant::now() + delay, buffer[..count].to_vec());
        if count == 0 || to.send(delayed).await.is_err() {
            return;
        }
    }
}

async fn write_throttled(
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
