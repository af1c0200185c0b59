//! The units that a source has inferred for numeric timestamps.
//!
//! Invariant: the first batch that shows a column's unit decides it for all partitions and later batches.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

/// The names of the units by column. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct InferredUnits(Arc<Mutex<BTreeMap<String, String>>>);

impl InferredUnits {
    /// Starts from the units in a source's status.
    pub fn new(stored: BTreeMap<String, String>) -> Self {
        Self(Arc::new(Mutex::new(stored)))
    }

    /// The units so far.
    pub fn get(&self) -> BTreeMap<String, String> {
        self.lock().clone()
    }

    /// Adds the units of a batch. Returns false if another batch has decided one of them differently.
    pub(super) fn agree(&self, inferred: BTreeMap<String, String>) -> bool {
        let mut known = self.lock();
        let agrees =
            |(column, unit): (String, String)| *known.entry(column).or_insert_with(|| unit.clone()) == unit;
        inferred.into_iter().all(agrees)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.0.lock()
    }
}
