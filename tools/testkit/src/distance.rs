//! Simulates the latency between regions in user space. Each node is reached by its peers through a relay, which delays the data
//! according to the region of the caller.
//!
//! On loopback all callers have the same address, so the relay identifies the caller by the process that owns the connection.

use std::collections::BTreeMap;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

/// Maximum number of delayed chunks in one direction of a connection.
const CHUNKS_MAX: usize = 1_024;
/// Read buffer size.
const CHUNK_BYTES: usize = 64 << 10;

/// The region of each process, and the latencies between the regions.
#[derive(Clone, Default)]
pub struct LatencyMap {
    processes: Arc<Mutex<BTreeMap<u32, &'static str>>>,
    /// The latency from one region to another. Each pair of regions is in alphabetical order.
    latencies: BTreeMap<(&'static str, &'static str), Duration>,
}

impl LatencyMap {
    /// A map of regions, with the round-trip time in milliseconds between each pair.
    pub fn new(round_trips: &[(&'static str, &'static str, u64)]) -> Self {
        let latency = |(one, two, millis): &(&'static str, &'static str, u64)| {
            ((*one.min(two), *one.max(two)), Duration::from_millis(*millis) / 2)
        };
        Self {
            processes: Arc::default(),
            latencies: round_trips.iter().map(latency).collect(),
        }
    }

    /// Assigns a process to a region.
    pub fn assign(&self, pid: u32, region: &'static str) {
        self.processes.lock().insert(pid, region);
    }

    /// Starts a relay to `peer`, which is in `region`, and returns the address of the relay.
    pub async fn relay(&self, peer: String, region: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let map = self.clone();
        tokio::spawn(async move {
            while let Ok((from, caller)) = listener.accept().await {
                let latency = map.latency(caller, region);
                let Ok(to) = TcpStream::connect(&peer).await else {
                    continue;
                };
                for stream in [&from, &to] {
                    stream.set_nodelay(true).unwrap();
                }
                let (from_read, from_write) = from.into_split();
                let (to_read, to_write) = to.into_split();
                forward(from_read, to_write, latency);
                forward(to_read, from_write, latency);
            }
        });
        address
    }

    /// The latency from the region of a connection's caller to another region.
    fn latency(&self, caller: SocketAddr, to: &'static str) -> Duration {
        let processes = self.processes.lock();
        let inode = inode_of(caller.port());
        let owner = processes
            .iter()
            .find(|(pid, _)| inode.as_ref().is_some_and(|inode| owns(**pid, inode)));
        let Some((_, from)) = owner else {
            return Duration::ZERO;
        };
        self.latencies
            .get(&(*from.min(&to), *from.max(&to)))
            .copied()
            .unwrap_or_default()
    }
}

/// The inode number of the connected socket that is bound to a local port.
fn inode_of(port: u16) -> Option<String> {
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let local = format!(":{port:04X}");
    let has_port = |line: &&str| {
        line.split_whitespace()
            .nth(1)
            .is_some_and(|address| address.ends_with(&local))
    };
    let line = table.lines().skip(1).find(has_port)?;
    line.split_whitespace().nth(9).map(str::to_owned)
}

/// Whether a process has this socket open.
fn owns(pid: u32, inode: &str) -> bool {
    let Ok(open) = std::fs::read_dir(format!("/proc/{pid}/fd")) else {
        return false;
    };
    let socket = format!("socket:[{inode}]");
    let mut targets = open
        .filter_map(Result::ok)
        .filter_map(|entry| std::fs::read_link(entry.path()).ok());
    targets.any(|target| target.to_string_lossy() == socket)
}

/// Forwards one direction of a connection and delays each chunk by `latency`.
fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, latency: Duration) {
    let (sender, mut chunks) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    tokio::spawn(async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            let arrival = Instant::now() + latency;
            if sender.send((arrival, buffer[..count].to_vec())).await.is_err() {
                return;
            }
        }
    });
    tokio::spawn(async move {
        while let Some((arrival, chunk)) = chunks.recv().await {
            let delay = timeout_at(arrival, pending::<()>()).await;
            assert!(delay.is_err(), "a pending future always times out");
            if to.write_all(&chunk).await.is_err() {
                return;
            }
        }
    });
}
