//! What a push says about its rows beyond their values and times.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};

use crate::rows::event_rules::EventRules;

/// Marks that decide whether a row repeats or replaces a stored one. Since cluster version 4.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct RowMarks {
    /// The positions of the rows whose created time was given although it equals the event time. In any other row, equal times mean
    /// that it has none, because clients fill a missing one with the event time.
    #[n(0)]
    pub timed: BTreeSet<u32>,
    /// Whether a prediction records the rows. They are then compared with the stored rows that were not recorded.
    #[n(1)]
    pub is_recorded: bool,
    /// For a stored stream, the join key names of each entity that its events refer to. The suppression list applies to them too.
    #[n(2)]
    #[cbor(skip_if = "Vec::is_empty")]
    pub entity_keys: Vec<Vec<String>>,
    /// Without one, the request is a whole upload.
    #[n(3)]
    pub upload: Option<Upload>,
    /// For a stored stream that has such rules. Since cluster version 5.
    #[n(4)]
    pub rules: Option<Box<EventRules>>,
}

/// One attempt to write an input, such as a file, in any number of requests. The rows of each event arrive in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Upload {
    /// A random number.
    #[n(0)]
    pub id: u64,
    /// Whether it copies stored events, to which [tombstones](crate::rows::suppression::events) do not apply.
    #[n(1)]
    pub is_restore: bool,
    /// Without it, each deletion is decided within its log entry.
    #[n(2)]
    pub deferral: Option<Deferral>,
}

/// A request's part in [deferred deletions](crate::rows::event::uploads::DeferredDeletion). The number is a hash of the deferring
/// request's ID, which a resumed upload repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Deferral {
    /// Deletions may be deferred.
    #[n(0)]
    Allow(#[n(0)] u64),
    /// The upload has ended. The rows repeat deferred deletions, and apply those that still wait.
    #[n(1)]
    Conclude(#[n(0)] u64),
}

impl Upload {
    pub const fn new(id: u64) -> Self {
        Self {
            id,
            is_restore: false,
            deferral: None,
        }
    }
}

impl RowMarks {
    pub fn is_empty(&self) -> bool {
        self.timed.is_empty()
            && !self.is_recorded
            && self.entity_keys.is_empty()
            && self.upload.is_none()
            && self.rules.is_none()
    }
}
