//! The counters of all deployments that serve, or have served, on this node.
//!
//! Invariant: the counters of a deployment that has left this node are kept until they have been flushed.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::Tally;

/// The tallies of a node. Clones share them.
#[derive(Clone, Default)]
pub struct Tallies {
    open: Arc<Mutex<NamedTallies>>,
}

/// Tallies by deployment.
type NamedTallies = BTreeMap<String, Vec<Arc<Tally>>>;

impl Tallies {
    /// Creates the tally of a deployment that is starting on this node.
    pub fn open(&self, deployment: &str) -> Arc<Tally> {
        let tally: Arc<Tally> = Arc::default();
        self.lock()
            .entry(deployment.to_owned())
            .or_default()
            .push(Arc::clone(&tally));
        tally
    }

    /// Any tally of a deployment, which need not have a replica on this node.
    pub fn shared(&self, deployment: &str) -> Arc<Tally> {
        let existing = self.lock().get(deployment).and_then(|all| all.first().cloned());
        existing.unwrap_or_else(|| self.open(deployment))
    }

    /// The tallies of one deployment.
    pub(super) fn of(&self, deployment: &str) -> Vec<Arc<Tally>> {
        self.lock().get(deployment).cloned().unwrap_or_default()
    }

    /// The deployments that have rows to flush or have lost some, with the number lost since the last call. Removes the tallies that
    /// are empty and that no replica uses any more.
    pub(super) fn take_active(&self) -> BTreeMap<String, u64> {
        let mut active = BTreeMap::<String, u64>::new();
        self.lock().retain(|name, tallies| {
            tallies.retain(|tally| {
                // Read first, because a request may add rows until it drops its reference.
                let is_used = Arc::strong_count(tally) > 1;
                let has_rows = !tally.is_empty();
                let lost = tally.take_lost();
                if has_rows || lost > 0 {
                    *active.entry(name.clone()).or_default() += lost;
                }
                is_used || has_rows
            });
            !tallies.is_empty()
        });
        active
    }

    fn lock(&self) -> MutexGuard<'_, NamedTallies> {
        self.open.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_tally_is_not_flushed_and_is_kept_only_while_it_is_used() {
        let tallies = Tallies::default();
        let used = tallies.open("used");
        tallies.open("closed");
        assert!(tallies.take_active().is_empty());
        assert!(Arc::ptr_eq(&tallies.shared("used"), &used));
        assert!(tallies.of("closed").is_empty());
    }
}
