//! The counters of all deployments that serve, or have served, on this node.
//!
//! Invariant: the counters of a deployment that has left this node are kept until they have been flushed.

use std::sync::{Arc, Mutex, PoisonError};

use super::Tally;

/// The tallies of a node. Clones share them.
#[derive(Clone, Default)]
pub struct Tallies {
    open: Arc<Mutex<NamedTallies>>,
}

/// Tallies with their deployments.
type NamedTallies = Vec<(String, Arc<Tally>)>;

impl Tallies {
    /// Creates the tally of a deployment that is starting on this node.
    pub fn open(&self, deployment: &str) -> Arc<Tally> {
        let tally: Arc<Tally> = Arc::default();
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.push((deployment.to_owned(), Arc::clone(&tally)));
        tally
    }

    /// Any tally of a deployment, which need not have a replica on this node.
    pub fn shared(&self, deployment: &str) -> Arc<Tally> {
        let open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let existing = open.iter().find(|(name, _)| name == deployment);
        let existing = existing.map(|(_, tally)| Arc::clone(tally));
        drop(open);
        existing.unwrap_or_else(|| self.open(deployment))
    }

    /// The tallies of one deployment.
    pub(super) fn of(&self, deployment: &str) -> Vec<Arc<Tally>> {
        let open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let named = open.iter().filter(|(name, _)| name == deployment);
        named.map(|(_, tally)| Arc::clone(tally)).collect()
    }

    /// Every tally with its deployment. Removes those that are empty and that no replica uses any more.
    pub(super) fn all(&self) -> NamedTallies {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|(_, tally)| !tally.is_empty() || Arc::strong_count(tally) > 1);
        open.clone()
    }
}
