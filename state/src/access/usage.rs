//! Resource usage of views and models, for cost reports.
//!
//! Invariant: it is deleted with its object, so that a new object of the same name starts at zero.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::{Timestamp, ViewId};

/// Maximum number of objects per flush.
pub const FLUSHED_OBJECTS_MAX: usize = 1_000;

/// Resource counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Counters {
    /// Thread time, in microseconds.
    #[n(0)]
    pub micros: u64,
    #[n(1)]
    pub requests: u64,
    /// Bytes received and sent.
    #[n(2)]
    pub bytes: u64,
}

/// The record under [`crate::Key::Usage`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Usage {
    /// The sum over all nodes.
    #[n(0)]
    pub counters: Counters,
    /// The start of the period that it covers.
    #[n(1)]
    pub since: Timestamp,
}

/// An object whose usage is counted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum UsedObject {
    /// A view, and the id under which it was used. The control group stores its usage.
    #[n(0)]
    View(#[n(0)] String, #[n(1)] ViewId),
    /// A model, and the version that was used. The model's group stores its usage.
    #[n(1)]
    Model(#[n(0)] String, #[n(1)] u64),
}

/// What a node has counted since its last flush.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct UsageFlush {
    /// When the node started counting.
    #[n(0)]
    pub since: Timestamp,
    /// The usage to add. An object may occur several times.
    #[n(1)]
    pub objects: Vec<(UsedObject, Counters)>,
}

impl Counters {
    /// The sum of both.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            micros: self.micros.saturating_add(other.micros),
            requests: self.requests.saturating_add(other.requests),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }

    /// The increase since an earlier reading.
    #[must_use]
    pub const fn minus(self, earlier: Self) -> Self {
        Self {
            micros: self.micros.saturating_sub(earlier.micros),
            requests: self.requests.saturating_sub(earlier.requests),
            bytes: self.bytes.saturating_sub(earlier.bytes),
        }
    }
}
