//! Counts the requests in which deployments use PII columns, until the audit log takes the counts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};

/// One reader's use of a PII column.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ColumnUse {
    /// The deployment's owner, or the deployment if it has none.
    pub by: String,
    /// The name of the column's permission object.
    pub column: String,
    /// The model and the deployment.
    pub detail: String,
}

/// A node's counters. Requests increment them without a lock, and those that no loaded model holds are dropped once taken.
#[derive(Debug, Default)]
pub struct ColumnUses(Mutex<BTreeMap<ColumnUse, Arc<AtomicU64>>>);

impl ColumnUses {
    /// The request counter of a use.
    pub fn counter(&self, key: ColumnUse) -> Arc<AtomicU64> {
        Arc::clone(self.counters().entry(key).or_default())
    }

    /// The uses since the last call, each with its number of requests.
    pub fn take(&self) -> Vec<(ColumnUse, u64)> {
        let mut counted = Vec::new();
        self.counters().retain(|key, counter| {
            // Checked first, so that the last increment of a released counter is not lost.
            let is_held = Arc::get_mut(counter).is_none();
            let requests = counter.swap(0, Ordering::Relaxed);
            if requests > 0 {
                counted.push((key.clone(), requests));
            }
            is_held
        });
        counted
    }

    fn counters(&self) -> MutexGuard<'_, BTreeMap<ColumnUse, Arc<AtomicU64>>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_counter_is_reported_once_and_then_dropped() {
        let uses = ColumnUses::default();
        let key = ColumnUse {
            by: "release".to_owned(),
            column: "cards__salary".to_owned(),
            detail: String::new(),
        };
        let counter = uses.counter(key.clone());
        assert!(uses.take().is_empty());
        counter.fetch_add(3, Ordering::Relaxed);
        drop(counter);
        assert_eq!(uses.take(), [(key, 3)]);
        assert!(uses.counters().is_empty());
    }
}
