//! The keys of an entity's rows in a view.

use std::cmp::Reverse;

use covey_state::catalog::window::Hop;
use covey_state::entity::EntityKey;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::row::RowVersion;

/// The half-open key ranges of an entity's history, replaced rows, events and tiles in a view.
pub(crate) fn ranges(view: ViewId, entity: &EntityKey) -> [(Key, Key); 4] {
    // Rows are stored newest first.
    let newest = Reverse(RowVersion::newest_at(Timestamp::MAX));
    let start_keys: [&dyn Fn(ViewId) -> Key; 4] = [
        &|view| Key::History(entity.clone(), view, newest),
        &|view| Key::Replaced(entity.clone(), view, newest),
        &|view| Key::Event(entity.clone(), view, EntityKey(Vec::new())),
        &|view| Key::Tile(entity.clone(), view, Hop::FiveMinutes, Timestamp::MIN),
    ];
    let next = ViewId::new(view.get().saturating_add(1));
    start_keys.map(|first| (first(view), first(next)))
}
