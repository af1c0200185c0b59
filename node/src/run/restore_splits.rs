//! Prepares stores whose groups are from different points in time, after a restore, promotion or recovery.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use covey_runtime::control::ControlState;
use covey_state::GroupId;
use covey_state::governance::restore::reconcile_splits;
use covey_state::topology::split::ShardState;

use super::node::NodeStores;
use super::scratch::shard_state;

/// Makes the catalog list exactly the splits that the parents have, and erases the groups that it does not list afterwards.
/// The `missing` groups keep their listed splits. Returns the listed groups. The call may be repeated.
pub(super) fn reconcile(
    stores: &NodeStores,
    missing: &BTreeSet<GroupId>,
) -> anyhow::Result<BTreeSet<GroupId>> {
    let listed = update_catalog(stores, missing)?;
    let stored = stores
        .statedb
        .groups()?
        .into_iter()
        .chain(stores.raftdb.groups()?);
    for group in stored.collect::<BTreeSet<_>>().difference(&listed) {
        covey_cluster::restore::erase(&stores.raftdb, &stores.statedb, *group)?;
    }
    Ok(listed)
}

/// The first step of [`reconcile`], which erases nothing. Returns the listed groups.
pub(super) fn update_catalog(
    stores: &NodeStores,
    missing: &BTreeSet<GroupId>,
) -> anyhow::Result<BTreeSet<GroupId>> {
    let control = stores.statedb.group(GroupId::CONTROL);
    let slots = ControlState::read(&control.read(), 0)?.slots;
    let mut states = BTreeMap::from_iter(
        missing
            .iter()
            .filter_map(|it| Some((*it, shard_state(&slots, *it)?))),
    );
    states.extend(shard_states(stores)?);
    let changes = reconcile_splits(&control.read(), &states)?;
    if !changes.is_empty() {
        let applied = control.applied()?.context("the control group is empty")?;
        let mut batch = control.batch();
        for change in changes {
            batch.stage(change);
        }
        batch.commit(applied)?;
        stores.statedb.flush()?;
    }
    let catalog = ControlState::read(&control.read(), 0)?;
    anyhow::ensure!(catalog.cluster.is_some(), "the data contains no cluster");
    Ok(catalog.placements.into_keys().collect())
}

/// The groups that a group's local state has split off.
pub(super) fn children(stores: &NodeStores, group: GroupId) -> anyhow::Result<Vec<GroupId>> {
    let state = stores.statedb.group(group).shard_state()?;
    let cuts = state.into_iter().flat_map(|state| state.children);
    Ok(cuts.map(|cut| cut.child).collect())
}

/// The shard record of each local state that has one.
fn shard_states(stores: &NodeStores) -> anyhow::Result<BTreeMap<GroupId, ShardState>> {
    let mut states = BTreeMap::new();
    for group in stores.statedb.groups()? {
        let state = stores.statedb.group(group).shard_state()?;
        states.extend(state.map(|state| (group, state)));
    }
    Ok(states)
}
