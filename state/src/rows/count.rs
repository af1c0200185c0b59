//! The row counts of projects' views, for quotas.
//!
//! Invariant: they are deleted with their view, so that a new view of the same name starts at zero.

use crate::access::project::SEPARATOR;
use crate::catalog::InstalledView;
use crate::id::{Timestamp, ViewId};
use crate::key::Key;
use crate::record::Record;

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
