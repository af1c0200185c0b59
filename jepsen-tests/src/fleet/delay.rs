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

use wire::Told;

/// Maximum delayed packets per direction; further ones are dropped.
const PACKETS_MAX: u32 = 16_384;
/// The interval at which the thread checks whether to stop.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// The size of the read buffer.
const READ_AT_ONCE: usize = 64 << 10;

/// The totals of all threads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Carried {
    /// The number of delayed packets.
    pub(crate) packets: u64,
}

/// The threads that delay packets, one for each node. Dropping the value releases all packets at once.
#[derive(Default)]
pub(crate) struct Delays {
    carriers: Vec<Carrier>,
}

struct Carrier {
    node: usize,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<Carried>>>,
}

impl Delays {
    /// Starts to delay the packets in the queues of a node's network namespace; each queue has its own delay.
    pub(crate) fn add(&mut self, node: usize, namespace: &Path, ways: BTreeMap<u16, Duration>) -> Result<()> {
        let stop = Arc::new(AtomicBool::new(false));
        let (told, ready) = std::sync::mpsc::channel();
        let (stopped, namespace) = (stop.clone(), namespace.to_owned());
        let thread = std::thread::Builder::new()
            .name("delay".to_owned())
            .spawn(move || {
                let queues = Queues::open(&namespace, ways)?;
                told.send(()).context("the caller stopped waiting for the delay thread")?;
                queues.carry(&stopped)
            });
        let thread = thread.context("cannot spawn the delay thread")?;
        if ready.recv().is_err() {
            let ended = thread
                .join()
                .map_err(|_| anyhow!("the delay thread panicked"))?;
            return ended.map(drop);
        }
        self.carriers.push(Carrier {
            node,
            stop,
            thread: Some(thread),
        });
        Ok(())
    }

    /// The nodes whose packets are delayed.
    pub(crate) fn nodes(&self) -> Vec<usize> {
        self.carriers.iter().map(|carrier| carrier.node).collect()
    }

    /// Releases all packets and returns the totals.
    pub(crate) fn end(mut self) -> Result<Carried> {
        let mut sum = Carried::default();
        for carrier in &mut self.carriers {
            sum.packets += carrier.end()?.packets;
        }
        Ok(sum)
    }
}

impl Carrier {
    fn end(&mut self) -> Result<Carried> {
        self.stop.store(true, Ordering::Relaxed);
        match self.thread.take() {
            Some(thread) => thread
                .join()
                .map_err(|_| anyhow!("the delay thread panicked"))?,
            None => Ok(Carried::default()),
        }
    }
}

impl Drop for Carrier {
    fn drop(&mut self) {
        // Errors are ignored here; `Delays::end` returns them.
        drop(self.end());
    }
}

/// The packet queues of one namespace, and the packets that wait in them.
struct Queues {
    socket: File,
    held: Held,
}

impl Queues {
    /// Moves this thread into the namespace, because a netlink socket accesses the queues of its own namespace.
    fn open(namespace: &Path, ways: BTreeMap<u16, Duration>) -> Result<Self> {
        let entrance =
            File::open(namespace).with_context(|| format!("cannot open {}", namespace.display()))?;
        move_into_link_name_space(entrance.as_fd(), Some(LinkNameSpaceType::Network))
            .with_context(|| format!("cannot enter {}", namespace.display()))?;
        let (family, flags) = (AddressFamily::NETLINK, SocketFlags::CLOEXEC);
        let socket = socket_with(family, SocketType::RAW, flags, Some(netlink::NETFILTER));
        let mut queues = Self {
            socket: File::from(socket.context("cannot open a netlink socket")?),
            held: Held::new(ways),
        };
        for queue in queues.held.queues() {
            queues.bind(queue)?;
        }
        Ok(queues)
    }

    fn bind(&mut self, queue: u16) -> Result<()> {
        self.socket.write_all(&wire::bind(queue, PACKETS_MAX))?;
        let mut buffer = vec![0; READ_AT_ONCE];
        loop {
            let read = self.socket.read(&mut buffer)?;
            for told in wire::parse(&buffer[..read]) {
                match told {
                    Told::Answer(0) => return Ok(()),
                    Told::Answer(why) => {
                        let why = std::io::Error::from_raw_os_error(-why);
                        bail!("cannot bind a packet queue: {why}");
                    }
                    Told::Packet { queue, id } => self.held.take(queue, id, Instant::now()),
                }
            }
        }
    }

    /// Delays packets until `stop` is set.
    fn carry(mut self, stop: &AtomicBool) -> Result<Carried> {
        let mut buffer = vec![0; READ_AT_ONCE];
        while !stop.load(Ordering::Relaxed) {
            let now = Instant::now();
            for (queue, id) in self.held.due(now) {
                self.socket.write_all(&wire::accept(queue, id))?;
            }
            // A timeout of zero would mean to wait forever.
            let wait = self
                .held
                .next(now)
                .unwrap_or(LOOK_EVERY)
                .clamp(Duration::from_millis(1), LOOK_EVERY);
            sockopt::set_socket_timeout(&self.socket, sockopt::Timeout::Recv, Some(wait))?;
            match self.socket.read(&mut buffer) {
                Ok(read) => {
                    let now = Instant::now();
                    for told in wire::parse(&buffer[..read]) {
                        if let Told::Packet { queue, id } = told {
                            self.held.take(queue, id, now);
                        }
                    }
                }
                Err(error) if passes(&error) => {}
                Err(error) => return Err(error).context("cannot read from the packet queue"),
            }
        }
        for (queue, id) in self.held.all() {
            self.socket.write_all(&wire::accept(queue, id))?;
        }
        Ok(self.held.carried)
    }
}

/// Whether the error is harmless: no packet arrived in time, or the socket's buffer was full and the kernel dropped messages.
fn passes(error: &std::io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted
    ) || error.raw_os_error() == Some(rustix::io::Errno::NOBUFS.raw_os_error())
}

/// The waiting packets of each queue, in order.
struct Held {
    queues: BTreeMap<u16, (Duration, VecDeque<(Instant, u32)>)>,
    carried: Carried,
}

impl Held {
    fn new(ways: BTreeMap<u16, Duration>) -> Self {
        Self {
            queues: ways
                .into_iter()
                .map(|(queue, way)| (queue, (way, VecDeque::new())))
                .collect(),
            carried: Carried::default(),
        }
    }

    fn queues(&self) -> Vec<u16> {
        self.queues.keys().copied().collect()
    }

    fn take(&mut self, queue: u16, id: u32, now: Instant) {
        if let Some((way, waiting)) = self.queues.get_mut(&queue) {
            waiting.push_back((now + *way, id));
            self.carried.packets += 1;
        }
    }

    /// Removes the packets whose delay is over.
    fn due(&mut self, now: Instant) -> Vec<(u16, u32)> {
        let mut due = Vec::new();
        for (queue, (_, waiting)) in &mut self.queues {
            while let Some((_, id)) = waiting.pop_front_if(|(arrives, _)| *arrives <= now) {
                due.push((*queue, id));
            }
        }
        due
    }

    /// The time until the next packet is due.
    fn next(&self, now: Instant) -> Option<Duration> {
        let first = self.queues.values().filter_map(|(_, waiting)| waiting.front());
        first
            .map(|(arrives, _)| arrives.saturating_duration_since(now))
            .min()
    }

    /// Removes all packets.
    fn all(&mut self) -> Vec<(u16, u32)> {
        let queues = self.queues.iter_mut();
        let all = queues.flat_map(|(queue, (_, waiting))| waiting.drain(..).map(|(_, id)| (*queue, id)));
        all.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_queue_has_its_own_way_and_keeps_its_order() {
        let millis = Duration::from_millis;
        let mut held = Held::new(BTreeMap::from([(1, millis(40)), (2, millis(100))]));
        let began = Instant::now();
        held.take(2, 20, began);
        held.take(1, 10, began);
        held.take(1, 11, began + millis(5));
        held.take(9, 90, began);
        assert_eq!(held.next(began), Some(millis(40)));
        assert_eq!(held.due(began + millis(39)), []);
        assert_eq!(held.due(began + millis(45)), [(1, 10), (1, 11)]);
        assert_eq!(held.due(began + millis(99)), []);
        held.take(1, 12, began + millis(99));
        assert_eq!(held.due(began + millis(100)), [(2, 20)]);
        assert_eq!(held.all(), [(1, 12)]);
        assert_eq!((held.next(began), held.carried.packets), (None, 4));
    }
}
