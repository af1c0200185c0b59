//! Decides which work gets a node's CPUs, and which requests are shed.
//!
//! Consensus and health checks never wait here. [`Bulk`] work runs on low-priority threads, and gets what the rest leaves. A prediction, an
//! online read or a small write takes a [`Turn`] before it is decoded. For example, if 1,500 predictions arrive in a second and the node can
//! serve 1,000, they queue by caller and deployment. Those that could no longer meet their deadlines are rejected without having cost
//! anything, and the others are served in time. `policy` makes these decisions.

mod admission;
mod bulk;
mod policy;
mod priority;
mod turn;

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use covey_state::access::ObjectKind;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

pub use admission::{Arrival, admit, overloaded};
pub use bulk::{Bulk, BulkRuntime};
pub use policy::Backlog;
use policy::{Decision, Policy, Request, Shed};
pub use priority::{lower_priority, prefer_low_latency};
pub(crate) use turn::CpuUse;
pub use turn::Turn;

/// How often waiting requests are checked against their deadlines.
const TICK: Duration = Duration::from_millis(5);

/// The classes of work, from the most urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Class {
    /// Consensus, health checks, and calls that operate the cluster or concern metadata. It never waits.
    Control,
    /// Predictions and online reads.
    Read,
    /// Small writes.
    Write,
    /// Large writes, scans, jobs and maintenance.
    Bulk,
}

impl Class {
    /// Its metric label.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Control => "control",
            Self::Read => "read",
            Self::Write => "write",
            Self::Bulk => "bulk",
        }
    }
}

/// The queues of a node's requests. Clones share them.
#[derive(Clone)]
pub struct Scheduler(Arc<Shared>);

type Waiter = oneshot::Sender<Result<Turn, Shed>>;

struct Shared {
    policy: Mutex<Policy<Waiter>>,
    /// Whether the task that checks the waiting requests is running. It changes only while `policy` is locked.
    is_ticking: AtomicBool,
    hasher: RandomState,
}

impl Scheduler {
    /// A scheduler for this many CPUs.
    pub fn new(cpus: usize) -> Self {
        // The additional turn keeps the CPUs busy while a finished request wakes the next.
        let turns = u32::try_from(cpus + 1).unwrap_or(u32::MAX);
        Self(Arc::new(Shared {
            policy: Mutex::new(Policy::new(turns, Instant::now())),
            is_ticking: AtomicBool::new(false),
            hasher: RandomState::new(),
        }))
    }

    /// The predictions that wait for a turn.
    pub fn backlog(&self, deployment: &str) -> Backlog {
        if !self.0.is_ticking.load(Ordering::Relaxed) {
            return Backlog::default();
        }
        let object = self.object_key(Some((ObjectKind::Deployment, deployment)), false);
        self.0.policy.lock().backlog(object)
    }

    /// An object's writes queue apart from its reads, so that a slow log delays no read.
    fn object_key(&self, object: Option<(ObjectKind, &str)>, writes: bool) -> u64 {
        self.0.hasher.hash_one((object, writes))
    }

    /// Waits for a request's turn. Also returns whether it had to wait.
    async fn take_turn(&self, request: Request) -> (Result<Turn, Shed>, bool) {
        let receiver = {
            let mut policy = self.0.policy.lock();
            match policy.arrive(Instant::now(), &request) {
                Some(Decision::Start(started)) => return (Ok(Turn::new(self.clone(), started)), false),
                Some(Decision::Shed(shed)) => return (Err(shed), false),
                None => {}
            }
            let (sender, receiver) = oneshot::channel();
            policy.enqueue(Instant::now(), request, sender);
            if !self.0.is_ticking.swap(true, Ordering::Relaxed) {
                tokio::spawn(self.clone().tick());
            }
            receiver
        };
        self.update(|_, _| {});
        let decided = receiver.await;
        (decided.expect("every waiter gets a decision"), true)
    }

    /// Changes the policy's state, and starts the requests that this allows.
    fn update(&self, change: impl FnOnce(&mut Policy<Waiter>, Instant)) {
        let now = Instant::now();
        let mut decisions = Vec::new();
        let mut policy = self.0.policy.lock();
        change(&mut policy, now);
        while let Some(decided) = policy.next(now, Waiter::is_closed) {
            decisions.push(decided);
        }
        drop(policy);
        for (waiter, decision) in decisions {
            let result = match decision {
                Decision::Start(started) => Ok(Turn::new(self.clone(), started)),
                Decision::Shed(shed) => Err(shed),
            };
            // If the request has just been cancelled, this releases its turn.
            drop(waiter.send(result));
        }
    }

    /// Sheds the requests that have waited too long, until none waits.
    async fn tick(self) {
        let mut is_needed = true;
        while is_needed {
            // sleep: deadlines pass without an event.
            tokio::time::sleep(TICK).await;
            let mut expired = Vec::new();
            self.update(|policy, now| {
                expired = policy.expire(now);
                is_needed = policy.has_waiters();
                self.0.is_ticking.store(is_needed, Ordering::Relaxed);
            });
            for (waiter, shed) in expired {
                // An error means that the request was cancelled.
                drop(waiter.send(Err(shed)));
            }
        }
    }
}

#[cfg(test)]
mod tests;
