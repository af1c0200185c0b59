//! The restricted namespaces of which this node, being outside their regions, has verified that it stores nothing.

use std::collections::BTreeSet;

use parking_lot::Mutex;

/// Their names. They are kept in memory, so a restarted node verifies them again.
#[derive(Default)]
pub struct Vacated(Mutex<BTreeSet<String>>);

impl Vacated {
    /// The current names.
    pub fn get(&self) -> BTreeSet<String> {
        self.0.lock().clone()
    }

    /// Replaces the names.
    pub fn set(&self, names: BTreeSet<String>) {
        *self.0.lock() = names;
    }
}
