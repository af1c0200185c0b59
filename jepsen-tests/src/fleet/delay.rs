//! Simulates network latency in user space. The kernel puts the packets that a node receives into queues, one for each sender,
//! and waits for a verdict on each packet. This module accepts each packet when its delay is over.
//!
//! Connections, addresses and the order of packets stay the same. The kernel needs only its module for packet queues, not the one
//! for delays.

mod wire;

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with, sockopt};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use wire::KernelMessage;

/// Maximum delayed packets per direction; further ones are dropped.
const PACKETS_MAX: u32 = 16_384;
/// The interval at which the thread checks whether to stop.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The size of the read buffer.
const READ_BUFFER_BYTES: usize = 64 << 10;

/// The totals of all threads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DelayStats {
    /// The number of delayed packets.
    pub(crate) packets: u64,
}

/// The threads that delay packets, one for each node. Dropping the value releases all packets at once.
#[derive(Default)]
pub(crate) struct Delays {
    workers: Vec<DelayWorker>,
}

struct DelayWorker {
    node: usize,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<DelayStats>>>,
}

impl Delays {
    /// Starts to delay the packets in the queues of a node's network namespace; each queue has its own delay.
    pub(crate) fn add(
        &mut self,
        node: usize,
        namespace: &Path,
        delays: BTreeMap<u16, Duration>,
    ) -> Result<()> {
        let stop = Arc::new(AtomicBool::new(false));
        let (ready_tx, ready) = std::sync::mpsc::channel();
        let stopped = stop.clone();
        let namespace = namespace.to_owned();
        let thread = std::thread::Builder::new()
            .name("delay".to_owned())
            .spawn(move || {
                let queues = Queues::open(&namespace, delays)?;
                ready_tx
                    .send(())
                    .context("the caller stopped waiting for the delay thread")?;
                queues.run(&stopped)
            });
        let thread = thread.context("cannot spawn the delay thread")?;
        if ready.recv().is_err() {
            let result = thread.join().map_err(|_| anyhow!("the delay thread panicked"))?;
            return result.map(drop);
        }
        self.workers.push(DelayWorker {
            node,
            stop,
            thread: Some(thread),
        });
        Ok(())
    }

    /// The nodes whose packets are delayed.
    pub(crate) fn nodes(&self) -> Vec<usize> {
        self.workers.iter().map(|worker| worker.node).collect()
    }

    /// Releases all packets and returns the totals.
    pub(crate) fn end(mut self) -> Result<DelayStats> {
        let mut sum = DelayStats::default();
        for worker in &mut self.workers {
            sum.packets += worker.end()?.packets;
        }
        Ok(sum)
    }
}

impl DelayWorker {
    fn end(&mut self) -> Result<DelayStats> {
        self.stop.store(true, Ordering::Relaxed);
        match self.thread.take() {
            Some(thread) => thread.join().map_err(|_| anyhow!("the delay thread panicked"))?,
            None => Ok(DelayStats::default()),
        }
    }
}

impl Drop for DelayWorker {
    fn drop(&mut self) {
        // Errors are ignored here; `Delays::end` returns them.
        drop(self.end());
    }
}

/// The packet queues of one namespace, and the packets that wait in them.
struct Queues {
    socket: File,
    pending: PendingPackets,
}

impl Queues {
    /// Moves this thread into the namespace, because a netlink socket accesses the queues of its own namespace.
    fn open(namespace: &Path, delays: BTreeMap<u16, Duration>) -> Result<Self> {
        let namespace_file =
            File::open(namespace).with_context(|| format!("cannot open {}", namespace.display()))?;
        move_into_link_name_space(namespace_file.as_fd(), Some(LinkNameSpaceType::Network))
            .with_context(|| format!("cannot enter {}", namespace.display()))?;
        let family = AddressFamily::NETLINK;
        let flags = SocketFlags::CLOEXEC;
        let socket = socket_with(family, SocketType::RAW, flags, Some(netlink::NETFILTER));
        let mut queues = Self {
            socket: File::from(socket.context("cannot open a netlink socket")?),
            pending: PendingPackets::new(delays),
        };
        for queue in queues.pending.queues() {
            queues.bind(queue)?;
        }
        Ok(queues)
    }

    fn bind(&mut self, queue: u16) -> Result<()> {
        self.socket.write_all(&wire::bind(queue, PACKETS_MAX))?;
        let mut buffer = vec![0; READ_BUFFER_BYTES];
        loop {
            let read = self.socket.read(&mut buffer)?;
            for message in wire::parse(&buffer[..read]) {
                match message {
                    KernelMessage::Ack(0) => return Ok(()),
                    KernelMessage::Ack(error) => {
                        let error = std::io::Error::from_raw_os_error(-error);
                        bail!("cannot bind a packet queue: {error}");
                    }
                    KernelMessage::Packet { queue, id } => self.pending.push(queue, id, Instant::now()),
                }
            }
        }
    }

    /// Delays packets until `stop` is set.
    fn run(mut self, stop: &AtomicBool) -> Result<DelayStats> {
        let mut buffer = vec![0; READ_BUFFER_BYTES];
        while !stop.load(Ordering::Relaxed) {
            let now = Instant::now();
            for (queue, id) in self.pending.pop_due(now) {
                self.socket.write_all(&wire::accept(queue, id))?;
            }
            // A timeout of zero would mean to wait forever.
            let wait = self
                .pending
                .time_to_next(now)
                .unwrap_or(POLL_INTERVAL)
                .clamp(Duration::from_millis(1), POLL_INTERVAL);
            sockopt::set_socket_timeout(&self.socket, sockopt::Timeout::Recv, Some(wait))?;
            match self.socket.read(&mut buffer) {
                Ok(read) => {
                    let now = Instant::now();
                    for message in wire::parse(&buffer[..read]) {
                        if let KernelMessage::Packet { queue, id } = message {
                            self.pending.push(queue, id, now);
                        }
                    }
                }
                Err(error) if is_transient(&error) => {}
                Err(error) => return Err(error).context("cannot read from the packet queue"),
            }
        }
        for (queue, id) in self.pending.drain() {
            self.socket.write_all(&wire::accept(queue, id))?;
        }
        Ok(self.pending.stats)
    }
}

/// Whether the error is harmless: no packet arrived in time, or the socket's buffer was full and the kernel dropped messages.
fn is_transient(error: &std::io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted
    ) || error.raw_os_error() == Some(rustix::io::Errno::NOBUFS.raw_os_error())
}

/// The waiting packets of each queue, in order.
struct PendingPackets {
    queues: BTreeMap<u16, (Duration, VecDeque<(Instant, u32)>)>,
    stats: DelayStats,
}

impl PendingPackets {
    fn new(delays: BTreeMap<u16, Duration>) -> Self {
        Self {
            queues: delays
                .into_iter()
                .map(|(queue, delay)| (queue, (delay, VecDeque::new())))
                .collect(),
            stats: DelayStats::default(),
        }
    }

    fn queues(&self) -> Vec<u16> {
        self.queues.keys().copied().collect()
    }

    fn push(&mut self, queue: u16, id: u32, now: Instant) {
        if let Some((delay, waiting)) = self.queues.get_mut(&queue) {
            waiting.push_back((now + *delay, id));
            self.stats.packets += 1;
        }
    }

    /// Removes the packets whose delay is over.
    fn pop_due(&mut self, now: Instant) -> Vec<(u16, u32)> {
        let mut due = Vec::new();
        for (queue, (_, waiting)) in &mut self.queues {
            while let Some((_, id)) = waiting.pop_front_if(|(due_at, _)| *due_at <= now) {
                due.push((*queue, id));
            }
        }
        due
    }

    /// The time until the next packet is due.
    fn time_to_next(&self, now: Instant) -> Option<Duration> {
        let first = self.queues.values().filter_map(|(_, waiting)| waiting.front());
        first
            .map(|(due_at, _)| due_at.saturating_duration_since(now))
            .min()
    }

    /// Removes all packets.
    fn drain(&mut self) -> Vec<(u16, u32)> {
        let queues = self.queues.iter_mut();
        let all = queues.flat_map(|(queue, (_, waiting))| waiting.drain(..).map(|(_, id)| (*queue, id)));
        all.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_queue_has_its_own_delay_and_preserves_order() {
        let millis = Duration::from_millis;
        let mut pending = PendingPackets::new(BTreeMap::from([(1, millis(40)), (2, millis(100))]));
        let start = Instant::now();
        pending.push(2, 20, start);
        pending.push(1, 10, start);
        pending.push(1, 11, start + millis(5));
        pending.push(9, 90, start);
        assert_eq!(pending.time_to_next(start), Some(millis(40)));
        assert_eq!(pending.pop_due(start + millis(39)), []);
        assert_eq!(pending.pop_due(start + millis(45)), [(1, 10), (1, 11)]);
        assert_eq!(pending.pop_due(start + millis(99)), []);
        pending.push(1, 12, start + millis(99));
        assert_eq!(pending.pop_due(start + millis(100)), [(2, 20)]);
        assert_eq!(pending.drain(), [(1, 12)]);
        assert_eq!((pending.time_to_next(start), pending.stats.packets), (None, 4));
    }
}
