//! Makes a restored control group agree with the restored data groups about splits.
//!
//! Invariant: the parents decide. A child exists afterwards if and only if its parent has the cut, so every slot has one owner.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use crate::id::GroupId;
use crate::key::Key;
use crate::machine::change::Change;
use crate::machine::state_reader::{Fault, StateReader};
use crate::machine::version::ClusterFeature;
use crate::record::Record;
use crate::topology::Placement;
use crate::topology::split::{ShardState, SlotTable};

/// The control group changes after which its slot table and placements list exactly the splits in `shards`, the records of the
/// data groups. The control group may be older or newer than they are. Returns no changes if they agree.
///
/// # Errors
/// When the control group cannot be read.
pub fn reconcile_splits(
    control: &dyn StateReader,
    shards: &BTreeMap<GroupId, ShardState>,
) -> Result<Vec<Change>, Fault> {
    let Some(Record::Cluster(cluster)) = control.get(&Key::Cluster)? else {
        return Ok(Vec::new());
    };
    let listed = control.get(&Key::SlotTable)?.map(SlotTable::try_from);
    let listed = listed.transpose()?.unwrap_or_default();
    let mut placements = placements(control)?;
    let mut table = SlotTable {
        policies: listed.policies.clone(),
        ..SlotTable::default()
    };
    let mut changes = Vec::new();
    // The placements of listed children stay here until a parent confirms them.
    let mut unconfirmed: BTreeMap<GroupId, Placement> = BTreeMap::new();
    for cut in listed.cuts.values().flatten() {
        unconfirmed.extend(placements.remove_entry(&cut.child));
    }
    let mut updated = cluster.clone();
    let tracks_repairs = cluster.version.supports(ClusterFeature::StreamRecovery);
    // A child has a higher number than its parent, so it is visited later.
    while let Some((group, placement)) = placements.pop_first() {
        let state = shards.get(&group);
        let cuts = state.map(|state| state.children.as_slice()).unwrap_or_default();
        for cut in cuts {
            let inherited = unconfirmed.remove(&cut.child).unwrap_or_else(|| {
                changes.push(Change::Put(Key::Placement(cut.child), placement.clone().into()));
                placement.clone()
            });
            placements.insert(cut.child, inherited);
            // As when a cut is published, the child of a recovered group needs the same repair.
            let repairs = &mut updated.recoveries.repairs;
            if tracks_repairs
                && !listed.cuts_of(group).contains(cut)
                && let Some(as_of) = repairs.get(&group).copied()
            {
                repairs.insert(cut.child, as_of);
            }
            table.cuts.entry(group).or_default().push(*cut);
            table.epoch += 1;
            updated.next_group = updated.next_group.max(cut.child.get() + 1);
        }
        let reserved = listed.pending.get(&group).copied();
        let reserved = reserved.filter(|child| cuts.iter().all(|cut| cut.child != *child));
        if let Some(child) = state.and_then(|state| state.pending).or(reserved) {
            table.pending.insert(group, child);
            updated.next_group = updated.next_group.max(child.get() + 1);
        }
    }
    if tracks_repairs {
        let repairs = &mut updated.recoveries.repairs;
        repairs.retain(|group, _| !unconfirmed.contains_key(group));
    }
    let dropped = unconfirmed.into_keys();
    changes.extend(dropped.map(|child| Change::Delete(Key::Placement(child))));
    if table != listed {
        changes.push(Change::Put(Key::SlotTable, table.into()));
    }
    if updated != cluster {
        changes.push(Change::Put(Key::Cluster, updated.into()));
    }
    Ok(changes)
}

fn placements(control: &dyn StateReader) -> Result<BTreeMap<GroupId, Placement>, Fault> {
    let mut placements = BTreeMap::new();
    control.scan(&Key::Placement(GroupId::CONTROL), &mut |key, record| {
        let (Key::Placement(group), Record::Placement(placement)) = (key, record) else {
            return ControlFlow::Break(());
        };
        placements.insert(group, placement);
        ControlFlow::Continue(())
    })?;
    Ok(placements)
}
