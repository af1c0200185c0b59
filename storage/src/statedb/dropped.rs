//! Lets compactions remove the rows of dropped view IDs; see [`covey_state::catalog::load`].
//!
//! Invariant: a compaction ignores open views, so it removes an ID's rows only once every view from before the drop is closed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use covey_state::catalog::load::RetiredState;
use covey_state::key::Table;
use covey_state::{GroupId, Key, Record, ViewId};
use parking_lot::RwLock;

use super::view::GroupView;
use super::{GroupState, Shared, layout};
use crate::error::Error;

/// The dropped IDs of the groups whose files may still have their rows.
#[derive(Debug, Default)]
pub(super) struct DroppedViews(RwLock<BTreeMap<GroupId, BTreeMap<ViewId, Phase>>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// A view from before this sequence number may still read the rows.
    Visible(u64),
    Removable,
}

impl DroppedViews {
    /// Whether a compaction removes a stored key. It keeps corrupt keys, so that a reader reports them.
    pub(super) fn removes(&self, stored_key: &[u8]) -> bool {
        let groups = self.0.read();
        let Some(group) = layout::group_of(stored_key) else {
            return false;
        };
        let Some(views) = groups.get(&group) else {
            return false;
        };
        let key = layout::parse_key(group, Table::History, stored_key).ok();
        let view = key.as_ref().and_then(Key::view_of_rows);
        view.is_some_and(|view| views.get(&view) == Some(&Phase::Removable))
    }

    /// Call it before a group's state is replaced, because the new one may be older.
    pub(super) fn forget(&self, group: GroupId) {
        self.0.write().remove(&group);
    }
}

/// Whether a key has rows of one of these IDs.
pub(super) fn is_dropped(ids: &BTreeSet<ViewId>, key: &Key) -> bool {
    key.view_of_rows().is_some_and(|view| ids.contains(&view))
}

impl GroupState {
    /// Notes the group's dropped IDs, and lets compactions remove the rows that no view can read any more.
    pub fn refresh_dropped(&self) -> Result<(), Error> {
        if self.unreclaimed_estimate()? == 0 {
            self.shared.dropped.forget(self.id());
            return Ok(());
        }
        refresh(&self.shared, self.id())
    }
}

fn refresh(shared: &Shared, group: GroupId) -> Result<(), Error> {
    // An install must not come between the read and the update.
    let _guard = shared.group_locks.acquire(group);
    let ids = shared.view(group).dropped_ids()?;
    let sequence = shared.db.latest_sequence_number();
    let mut groups = shared.dropped.0.write();
    for id in ids {
        let views = groups.entry(group).or_default();
        let phase = views.entry(id).or_insert(Phase::Visible(sequence));
        if matches!(*phase, Phase::Visible(since) if !shared.has_view_before(since)) {
            *phase = Phase::Removable;
        }
    }
    Ok(())
}

/// Whether compactions remove all rows that the group had dropped at the last refresh.
pub(super) fn is_removable(shared: &Shared, group: GroupId) -> bool {
    let groups = shared.dropped.0.read();
    let mut phases = groups.get(&group).into_iter().flat_map(BTreeMap::values);
    phases.all(|phase| *phase == Phase::Removable)
}

impl GroupView {
    /// The IDs whose rows the group has dropped.
    pub(super) fn dropped_ids(&self) -> Result<BTreeSet<ViewId>, Error> {
        let table = Table::Records;
        let group = self.group();
        let first = layout::stored_key(group, &Key::Retired(ViewId::new(0)));
        let mut ids = BTreeSet::new();
        self.scan_stored(table, &first, |key, value| {
            let Key::Retired(id) = layout::parse_key(group, table, key)? else {
                return Ok(ControlFlow::Break(()));
            };
            if self.decode(table, key, value)? == Record::from(RetiredState::Dropped) {
                ids.insert(id);
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(ids)
    }
}
