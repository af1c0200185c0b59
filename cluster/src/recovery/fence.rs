//! Fencing of the nodes that were declared lost or were replaced (`docs/internals/design/recovery.md`).
//!
//! The other nodes reject a fenced node's calls, but it may form a quorum with other fenced nodes. So a node also needs a
//! *membership lease*, which it renews by asking its peers whether it is fenced.
//!
//! Invariant: later than one lease after it was fenced, a node that can reach any other node acknowledges no write, and relies on
//! no quorum for a read.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use covey_state::{GroupId, NodeId};
use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::error::Error;

/// The end of a revoked lease.
const REVOKED: u64 = 0;
/// The end of the lease until the application asks for one.
const UNLIMITED: u64 = u64::MAX;

/// The state of this node's membership lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lease {
    Held,
    /// The node must ask its peers again, because it has just started or was paused.
    Expired,
    /// A peer has fenced this node.
    Revoked,
}

/// The fenced peers, and this node's membership lease.
#[derive(Debug)]
pub(crate) struct Fence {
    peers: RwLock<BTreeSet<NodeId>>,
    origin: Instant,
    /// The end of the lease in nanoseconds after `origin`. It is an atomic because every read checks it.
    lease_end: AtomicU64,
    lease_changed: Notify,
}

impl Default for Fence {
    fn default() -> Self {
        Self {
            peers: RwLock::default(),
            origin: Instant::now(),
            lease_end: AtomicU64::new(UNLIMITED),
            lease_changed: Notify::new(),
        }
    }
}

impl Fence {
    pub(crate) fn add(&self, nodes: &BTreeSet<NodeId>) {
        self.peers.write().extend(nodes);
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.peers.read().contains(&node)
    }

    /// Sets the end of the lease, unless it was revoked.
    pub(crate) fn renew(&self, until: Instant) {
        let end = self.nanos(until);
        let unless_revoked = |current| (current != REVOKED).then_some(end);
        let renewed = self
            .lease_end
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, unless_revoked);
        if renewed.is_ok() {
            self.lease_changed.notify_waiters();
        }
    }

    pub(crate) fn revoke(&self) {
        self.lease_end.store(REVOKED, Ordering::Release);
        self.lease_changed.notify_waiters();
    }

    pub(crate) fn is_revoked(&self) -> bool {
        self.lease_end.load(Ordering::Acquire) == REVOKED
    }

    pub(crate) fn lease(&self) -> Lease {
        match self.lease_end.load(Ordering::Acquire) {
            REVOKED => Lease::Revoked,
            UNLIMITED => Lease::Held,
            end if self.nanos(Instant::now()) < end => Lease::Held,
            _ => Lease::Expired,
        }
    }

    /// Waits until this node holds a lease. `group` and `operation` name the request in errors.
    pub(crate) async fn check(
        &self,
        group: GroupId,
        operation: &'static str,
        deadline: Instant,
    ) -> Result<(), Error> {
        let mut lease = self.lease();
        if lease == Lease::Expired {
            lease = Box::pin(self.await_renewal(deadline)).await;
        }
        match lease {
            Lease::Held => Ok(()),
            Lease::Expired => Err(Error::Deadline {
                group,
                operation,
                last_error: "this node has not asked its peers whether it is still a member".to_owned(),
            }),
            Lease::Revoked => Err(revoked(group)),
        }
    }

    /// Waits while the lease is expired, at most until `deadline`.
    pub(crate) async fn await_renewal(&self, deadline: Instant) -> Lease {
        loop {
            // Created first, so that it sees a change that follows the check.
            let changed = self.lease_changed.notified();
            let lease = self.lease();
            if lease != Lease::Expired || timeout_at(deadline, changed).await.is_err() {
                return lease;
            }
        }
    }

    /// A time as a value of `lease_end` that is neither [`REVOKED`] nor [`UNLIMITED`].
    fn nanos(&self, time: Instant) -> u64 {
        let nanos = time.saturating_duration_since(self.origin).as_nanos();
        let nanos = u64::try_from(nanos).unwrap_or(UNLIMITED);
        nanos.clamp(REVOKED + 1, UNLIMITED - 1)
    }
}

/// The error of a request to a node that knows that it is fenced.
pub(crate) fn revoked(group: GroupId) -> Error {
    Error::Stopped {
        group,
        reason: "the cluster was recovered without this node, or has replaced it".to_owned(),
    }
}
