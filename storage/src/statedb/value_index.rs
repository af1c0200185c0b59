//! A replica's index of records by value; see [`covey_state::governance::erasure::index`].
//!
//! A field is indexed from its first search on. For example, the first erasure of a card makes a replica [build](GroupState::build_index)
//! the index of the stream's column `card`, in steps. From then on each batch updates it, and a search reads only that card's events.
//! The index is in no snapshot, checksum or backup. A replica whose state is replaced or split loses it, and builds it again.
//!
//! Invariants: the index changes in the same write as its records; a view uses a field only if that was complete in the view.

mod build;
mod layout;
mod lookup;
mod update;

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_state::GroupId;
use covey_state::governance::erasure::index::IndexedField;
use parking_lot::Mutex;
use rocksdb::WriteBatch;
use serde::{Deserialize, Serialize};

pub use self::build::IndexProgress;
pub(super) use self::layout::{TABLE, bounds, indexed_key, newest_listed};
pub(super) use self::update::Update;
use super::view::GroupView;
use super::{Shared, family};
use crate::checksum;
use crate::error::Error;

/// The maximum number of fields that a replica indexes.
const FIELDS_MAX: usize = 1_024;

/// The fields that a replica indexes. The position of each is its number in the keys of the index.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Fields(Vec<FieldState>);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct FieldState {
    field: IndexedField,
    /// The key, without the group's prefix, at which its build continues; `None` once it is complete.
    next: Option<Vec<u8>>,
}

/// A group's fields, once they have been read. Its lock orders all writes to the index, and is taken before the copy lock and the gate.
pub(super) type CachedFields = Arc<Mutex<Option<Fields>>>;

/// The fields of all groups.
#[derive(Default)]
pub(super) struct ValueIndexes(Mutex<BTreeMap<GroupId, CachedFields>>);

impl ValueIndexes {
    pub(super) fn of(&self, group: GroupId) -> CachedFields {
        Arc::clone(self.0.lock().entry(group).or_default())
    }
}

impl Fields {
    /// The current fields of a group. `cached` must be locked.
    pub(super) fn current<'a>(
        shared: &Shared,
        group: GroupId,
        cached: &'a mut Option<Self>,
    ) -> Result<&'a Self, Error> {
        match cached {
            Some(fields) => Ok(fields),
            None => Ok(cached.insert(Self::read(&shared.view(group))?)),
        }
    }

    fn read(view: &GroupView) -> Result<Self, Error> {
        let key = layout::fields_key(view.group());
        let stored = view
            .db()
            .get_pinned_cf_opt(family(view.db(), TABLE), &key, &view.read_options())
            .map_err(|source| Error::from_read(|| layout::locate(view.group()), source))?;
        let Some(stored) = stored else {
            return Ok(Self::default());
        };
        let corrupt = |reason| Error::Corrupt {
            location: layout::locate(view.group()),
            reason,
        };
        let payload = checksum::unseal(&key, &stored).map_err(corrupt)?;
        postcard::from_bytes(payload).map_err(|error| corrupt(error.to_string()))
    }

    fn store(&self, shared: &Shared, group: GroupId, batch: &mut WriteBatch) {
        let key = layout::fields_key(group);
        let payload = postcard::to_stdvec(self).expect("the fields hold only types that postcard can write");
        let value = checksum::seal(&key, payload);
        batch.put_cf(family(&shared.db, TABLE), key, value);
    }

    /// Each field with its number.
    fn numbered(&self) -> impl Iterator<Item = (u16, &FieldState)> {
        (0..).zip(&self.0)
    }

    fn find(&self, field: &IndexedField) -> Option<(u16, &FieldState)> {
        self.numbered().find(|(_, it)| it.field == *field)
    }

    fn is_complete(&self, field: &IndexedField) -> bool {
        self.find(field).is_some_and(|(_, it)| it.next.is_none())
    }
}

/// Deletes a group's index in `batch`. `cached` must stay locked until that is written.
pub(super) fn remove(shared: &Shared, group: GroupId, cached: &mut Option<Fields>, batch: &mut WriteBatch) {
    // A needless range deletion would slow down the installation of files. If the fields are corrupt, there may be an index.
    if Fields::current(shared, group, cached).map_or(true, |fields| !fields.0.is_empty()) {
        let range = bounds(group);
        batch.delete_range_cf(family(&shared.db, TABLE), range.start, range.end);
    }
    *cached = None;
}
