//! Resource usage of views and models, for cost reports, and the row counts of projects' views, for quotas.
//!
//! Invariant: both are deleted with their object, so that a new object of the same name starts at zero.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::catalog::InstalledView;
use crate::graph::Kind;
use crate::id::{Timestamp, ViewId};
use crate::key::Key;
use crate::project::SEPARATOR;
use crate::record::Record;

/// Maximum number of objects per flush.
pub const FLUSHED_OBJECTS_MAX: usize = 1_000;

/// Resource counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Counters {
    /// Thread time, in microseconds.
    #[n(0)]
    pub micros: u64,
    /// Requests.
    #[n(1)]
    pub requests: u64,
    /// Bytes received and sent.
    #[n(2)]
    pub bytes: u64,
}

/// The record under [`Key::Usage`].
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

impl Key {
    /// The key of a view's or model's usage.
    pub fn usage(kind: Kind, name: &str) -> Self {
        Self::Usage(kind.named(name).to_string())
    }
}

/// Whether a view's rows are counted. The default project has no quota.
pub fn counts_rows(view: &InstalledView) -> bool {
    view.definition.name.contains(SEPARATOR)
}

/// The key of the number of a view's rows with an event time on one day. [`Timestamp::MAX`] has the sum of all days.
pub fn row_count_key(view: ViewId, day: Timestamp) -> Key {
    Key::StoredRows(format!("view:{}", view.get()), day)
}

/// Finds the number of retained rows under one id of a project's view.
///
/// Counts stay in the parent of a split, so a child that deletes an inherited row goes below zero. They are therefore stored modulo
/// 2^64, and only their sum over all groups is meaningful.
#[derive(Debug, Clone, Copy)]
pub struct RowCount {
    view: ViewId,
    /// The first retained day, or [`Timestamp::MAX`] if no row has ever expired.
    from: Timestamp,
}

impl RowCount {
    /// The counts of a view's current rows and of its open load, at `now`.
    pub fn of(view: &InstalledView, now: Timestamp) -> impl Iterator<Item = Self> + use<> {
        let from = match view.retained_since(now) {
            Some(_) => view.stored_since(now),
            None => Timestamp::MAX,
        };
        let ids = std::iter::once(view.id).chain(view.loads.open.map(|(id, _)| id));
        ids.map(move |view| Self { view, from })
    }

    /// The first key to read in each group of the view. The range has all keys with its name.
    pub fn first_key(self) -> Key {
        row_count_key(self.view, self.from)
    }

    /// Adds up that range of all groups.
    pub fn sum(self, records: &[(Key, Record)]) -> u64 {
        let counts = records.iter().filter_map(|entry| match entry {
            (Key::StoredRows(_, day), Record::Number(rows)) if *day < Timestamp::MAX || *day == self.from => {
                Some(*rows)
            }
            _ => None,
        });
        // The groups are not read at one instant, so the sum can be negative.
        u64::try_from(counts.fold(0, u64::wrapping_add) as i64).unwrap_or(0)
    }
}
