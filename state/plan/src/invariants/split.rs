//! Invariants for split groups.

use covey_state::id::GroupId;
use covey_state::key::Key;
use covey_state::machine::state_reader::{MemoryState, StateReader};
use covey_state::record::Record;
use covey_state::topology::split::{ShardState, SlotTable};

use crate::invariants::ensure;

/// A group holds no data of entities outside its shard.
pub(super) fn entities_are_in_the_shard(view: &MemoryState) -> Result<(), String> {
    let Some(state) = ShardState::read(view).map_err(|fault| fault.to_string())? else {
        return Ok(());
    };
    view.entries().try_for_each(|(key, _)| {
        ensure(!state.shard.excludes(key), || {
            format!("{key:?} is outside slots {}", state.shard)
        })
    })
}

/// The groups that splits have created or reserved.
pub(super) fn children(view: &MemoryState) -> Vec<GroupId> {
    let table = table(view);
    let published = table.cuts.values().flatten().map(|cut| cut.child);
    published.chain(table.pending.values().copied()).collect()
}

/// The slot table, which is empty in a data group.
pub(super) fn table(view: &MemoryState) -> SlotTable {
    match view.get(&Key::SlotTable) {
        Ok(Some(Record::SlotTable(table))) => *table,
        Ok(_) | Err(_) => SlotTable::default(),
    }
}
