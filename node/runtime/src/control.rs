//! An in-memory copy of the control group's state (group 0) on this node, which is updated after each change.
//!
//! Every node has at least a learner of group 0, and so this copy. It may lag behind the leader; exact decisions are made by the
//! state machine. After a restart the copy lags by the time for which the node was down. Until it has caught up, the node does
//! not report that an object does not exist.

mod access;
mod catch_up;
mod changes;
mod completeness;
mod event_roles;
mod homes;
mod lookups;
mod proposal;
mod renames;
mod shares;
mod state;
mod streams;
mod updater;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use covey_state::topology::Cluster;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

pub use access::AccessState;
pub use catch_up::confirm_caught_up;
pub use completeness::IncompleteViews;
pub use covey_state::catalog::event_roles::KnownAt;
pub use event_roles::EventRoles;
pub use lookups::{Lookups, PiiFeatures};
pub use shares::SHARE_REVOKED;
pub use state::ControlState;
pub use updater::run_updater;

use crate::error::Failure;

/// Access to the latest copy. Clones share it.
#[derive(Clone)]
pub struct ControlWatch {
    snapshots: watch::Receiver<Arc<ControlState>>,
    /// Whether the copy has caught up since the node started.
    caught_up: Arc<AtomicBool>,
}

covey_proto::thread_safe!(ControlWatch: snapshots, caught_up);

impl ControlWatch {
    /// Creates a watch and the sender that updates it.
    pub fn channel() -> (watch::Sender<Arc<ControlState>>, Self) {
        let (sender, snapshots) = watch::channel(Arc::default());
        let caught_up = Arc::default();
        (sender, Self { snapshots, caught_up })
    }

    /// The failure for an object that the copy does not contain.
    pub fn missing(&self, kind: &'static str, name: impl Into<String>) -> Failure {
        self.adjust_not_found(Failure::not_found(kind, name))
    }

    /// Corrects a failure that is based on the copy: before the copy has caught up, "not found" becomes "unavailable".
    pub fn adjust_not_found(&self, failure: Failure) -> Failure {
        match failure {
            Failure::NotFound { kind, name } if !self.caught_up.load(Ordering::Acquire) => {
                Failure::Unavailable {
                    what: format!("{kind} `{name}`"),
                    source: Some("this node has just started and has not read the whole catalog yet".into()),
                }
            }
            failure => failure,
        }
    }

    /// Whether the copy has caught up since the node started.
    pub fn is_caught_up(&self) -> bool {
        self.caught_up.load(Ordering::Acquire)
    }

    /// The latest copy. While all recent copies are held, each change makes the updater clone the whole catalog.
    pub fn current(&self) -> Arc<ControlState> {
        Arc::clone(&self.snapshots.borrow())
    }

    /// The history of the latest copy.
    pub fn history(&self) -> Option<u128> {
        self.snapshots.borrow().cluster.as_ref().map(Cluster::history)
    }

    /// The current copy, or the first later one, that satisfies `predicate`.
    pub async fn wait_for(
        &self,
        mut predicate: impl FnMut(&ControlState) -> bool,
        deadline: Instant,
    ) -> Result<Arc<ControlState>, Failure> {
        let mut snapshots = self.snapshots.clone();
        let found = timeout_at(deadline, snapshots.wait_for(|snapshot| predicate(snapshot))).await;
        match found {
            Ok(Ok(snapshot)) => Ok(Arc::clone(&snapshot)),
            Ok(Err(_)) => Err(Failure::unavailable("the catalog")),
            Err(_) => Err(Failure::DeadlineExceeded {
                what: "waiting for the catalog".to_owned(),
            }),
        }
    }

    /// A receiver that is notified of every new copy.
    pub fn changes(&self) -> watch::Receiver<Arc<ControlState>> {
        self.snapshots.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_object_is_unavailable_until_caught_up() {
        let (_snapshots, catalog) = ControlWatch::channel();
        let early = catalog.missing("service", "delays");
        assert!(early.is_transient());
        assert!(early.to_string().contains("service `delays`"), "{early}");
        catalog.caught_up.store(true, Ordering::Release);
        assert!(matches!(
            catalog.missing("service", "delays"),
            Failure::NotFound { .. }
        ));
    }
}
