//! A TCP relay that simulates distance: it delays the data of each direction by half a round trip.

use std::future::pending;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

/// Read buffer size.
const CHUNK_BYTES: usize = 64 << 10;
/// Maximum delayed chunks per direction of a connection; far more than any flow-control window allows.
const CHUNKS_MAX: usize = 1_024;

/// Relays connections until it is dropped.
pub(super) struct Relay {
    /// The address on which it listens.
    pub(super) address: String,
    _tasks: JoinSet<()>,
}

impl Relay {
    /// Starts a relay to `target` with this round-trip time.
    pub(super) async fn start(target: String, round_trip: Duration) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.context("no free port for a relay")?;
        let address = listener.local_addr()?.to_string();
        let mut tasks = JoinSet::new();
        tasks.spawn(accept(listener, target, round_trip / 2));
        Ok(Self {
            address,
            _tasks: tasks,
        })
    }
}

async fn accept(listener: TcpListener, target: String, delay: Duration) {
    // Dropping this task drops the set, which ends the connections.
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let Ok((client, _)) = accepted else { return };
                connections.spawn(connect(client, target.clone(), delay));
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Relays one connection until either side closes it. `delay` is the delay in one direction.
async fn connect(client: TcpStream, target: String, delay: Duration) {
    let Ok(server) = TcpStream::connect(&target).await else {
        return;
    };
    if client.set_nodelay(true).and(server.set_nodelay(true)).is_err() {
        return;
    }
    let (client_read, client_write) = client.into_split();
    let (server_read, server_write) = server.into_split();
    tokio::select! {
        () = forward(client_read, server_write, delay) => {}
        () = forward(server_read, client_write, delay) => {}
    }
}

async fn forward(from: OwnedReadHalf, to: OwnedWriteHalf, delay: Duration) {
    let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
    tokio::join!(read_chunks(from, sender, delay), write_chunks(receiver, to));
}

async fn read_chunks(mut from: OwnedReadHalf, sender: mpsc::Sender<(Instant, Vec<u8>)>, delay: Duration) {
    let mut buffer = vec![0; CHUNK_BYTES];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        let chunk = (Instant::now() + delay, buffer[..count].to_vec());
        if sender.send(chunk).await.is_err() {
            return;
        }
    }
}

async fn write_chunks(mut receiver: mpsc::Receiver<(Instant, Vec<u8>)>, mut to: OwnedWriteHalf) {
    while let Some((due, chunk)) = receiver.recv().await {
        // Wait until the chunk is due: the inner future never completes.
        let _ = timeout_at(due, pending::<()>()).await;
        if to.write_all(&chunk).await.is_err() {
            return;
        }
    }
}
