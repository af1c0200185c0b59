//! Fencing of the nodes that a recovery has declared lost (`docs/internals/design/recovery.md`).
//!
//! The other nodes reject a fenced node's calls, but it may form a quorum with other fenced nodes. So a node also needs a *write
//! lease*, which it renews by asking its peers whether it is fenced.
//!
//! Invariant: a fenced node that can reach any other node acknowledges no write later than one lease after it was fenced.

use std::collections::BTreeSet;

use covey_state::{GroupId, NodeId};
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::error::Error;

/// The fenced peers, and this node's write lease.
#[derive(Debug)]
pub(crate) struct Fence {
    peers: RwLock<BTreeSet<NodeId>>,
    lease: watch::Sender<Lease>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lease {
    /// The application has not asked for one.
    Unlimited,
    Until(Instant),
    /// This node is fenced.
    Revoked,
}

impl Default for Fence {
    fn default() -> Self {
        Self {
            peers: RwLock::default(),
            lease: watch::Sender::new(Lease::Unlimited),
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
        self.lease.send_modify(|lease| {
            if *lease != Lease::Revoked {
                *lease = Lease::Until(until);
            }
        });
    }

    pub(crate) fn revoke(&self) {
        self.lease.send_replace(Lease::Revoked);
    }

    /// Waits until this node holds a lease.
    pub(crate) async fn check(&self, group: GroupId, deadline: Instant) -> Result<(), Error> {
        let is_decided = |lease: &Lease| !matches!(lease, Lease::Until(until) if *until <= Instant::now());
        let mut lease = *self.lease.borrow();
        if !is_decided(&lease) {
            let mut changes = self.lease.subscribe();
            let renewed = Box::pin(timeout_at(deadline, changes.wait_for(is_decided))).await;
            let renewed = renewed.ok().and_then(Result::ok).map(|lease| *lease);
            lease = renewed.ok_or_else(|| Error::Deadline {
                group,
                operation: "write",
                last_error: "this node has not asked its peers whether it is still a member".to_owned(),
            })?;
        }
        match lease {
            Lease::Unlimited | Lease::Until(_) => Ok(()),
            Lease::Revoked => Err(Error::Stopped {
                group,
                reason: "the cluster was recovered without this node".to_owned(),
            }),
        }
    }
}
