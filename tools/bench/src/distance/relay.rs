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
const PIECE_BYTES: usize = 64 << 10;
/// Maximum delayed chunks per direction of a connection; far more than any flow-control window allows.
const PIECES_MAX: usize = 1_024;

/// Relays connections until it is dropped.
pub(super) struct Relay {
    /// The address on which it listens.
    pub(super) address: String,
    _tasks: JoinSet<()>,
}

impl Relay {
    /// Starts a relay to `target` with this round-trip time.
    pub(super) async fn to(target: String, round_trip: Duration) -> Result<Self> {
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

async fn accept(listener: TcpListener, target: String, way: Duration) {
    // Dropping this task drops the set, which ends the connections.
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let Ok((near, _)) = accepted else { return };
                connections.spawn(connect(near, target.clone(), way));
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Relays one connection until either side closes it. `way` is the delay in one direction.
async fn connect(near: TcpStream, target: String, way: Duration) {
    let Ok(far) = TcpStream::connect(&target).await else {
        return;
    };
    if near.set_nodelay(true).and(far.set_nodelay(true)).is_err() {
        return;
    }
    let ((near_read, near_write), (far_read, far_write)) = (near.into_split(), far.into_split());
    tokio::select! {
        () = carry(near_read, far_write, way) => {}
        () = carry(far_read, near_write, way) => {}
    }
}

async fn carry(from: OwnedReadHalf, to: OwnedWriteHalf, way: Duration) {
    let (pieces, arriving) = mpsc::channel(PIECES_MAX);
    tokio::join!(take(from, pieces, way), give(arriving, to));
}

async fn take(mut from: OwnedReadHalf, pieces: mpsc::Sender<(Instant, Vec<u8>)>, way: Duration) {
    let mut buffer = vec![0; PIECE_BYTES];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        let piece = (Instant::now() + way, buffer[..count].to_vec());
        if pieces.send(piece).await.is_err() {
            return;
        }
    }
}

async fn give(mut arriving: mpsc::Receiver<(Instant, Vec<u8>)>, mut to: OwnedWriteHalf) {
    while let Some((arrives, piece)) = arriving.recv().await {
        // Wait until the chunk is due: the inner future never completes.
        let _ = timeout_at(arrives, pending::<()>()).await;
        if to.write_all(&piece).await.is_err() {
            return;
        }
    }
}
