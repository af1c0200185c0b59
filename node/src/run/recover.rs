//! Recovers a cluster from the directories of surviving nodes after a majority is permanently lost.
//!
//! 1. Without confirmation, it only reports the node's data and what may be missing.
//! 2. A marker flags the recovery as in progress; until it completes, `covey start` rejects the directory and the command can be
//!    rerun.
//! 3. Each group's newest replica is copied here. The other directories do not change.
//! 4. All log entries are applied, then this node becomes the sole member of every group, in a cluster with a new id.
//!
//! Invariant: no group with local state is erased. If the recovered cluster could not include one, the recovery is rejected.

mod survivors;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::bail;
use covey_cluster::PlanMachine;
use covey_cluster::salvage::{self, SurvivingReplica};
use covey_runtime::config::Config;
use covey_runtime::identity::Identity;
use covey_state::governance::audit::Operation;
use covey_state::governance::restore::group_time;
use covey_state::machine::clock::GroupClock;
use covey_state::topology::split::{Cut, ShardState, SlotTable};
use covey_state::{GroupId, Key, Record, StateReader as _, Timestamp};

use self::survivors::Survivors;
use super::regions::RegionCheck;
use super::{restore, restore_splits};

/// The cluster data that the survivors hold.
#[derive(Debug)]
pub(crate) struct RecoveryReport {
    /// Its replicas, each with the time of the last entry in its state.
    pub groups: Vec<(SurvivingReplica, Timestamp)>,
    /// Groups of the cluster that it has no replica of.
    pub missing: Vec<GroupId>,
    /// Splits that local data descends from, but that the parent's local log does not reach. They prevent a recovery.
    pub missing_cuts: Vec<Cut>,
    /// The number of incomplete model, dataset and run files.
    pub files_missing: usize,
}

/// Reports the data in this node's directory and in `others`, without changing them.
pub(crate) async fn inspect(config: &Config, others: &[PathBuf]) -> anyhow::Result<RecoveryReport> {
    let survivors = Survivors::open(config, others).await?;
    covey_runtime::blocking::spawn(move || inspect_stores(&survivors)).await?
}

/// Creates a cluster from this node's data and that in `others`, and returns the node's new identity.
pub(crate) async fn recover(
    config: &Config,
    others: &[PathBuf],
    regions: RegionCheck,
) -> anyhow::Result<Identity> {
    let survivors = Survivors::open(config, others).await?;
    let config = config.clone();
    let recovering = covey_runtime::blocking::spawn(move || {
        let report = inspect_stores(&survivors)?;
        let (data, stores) = survivors.own();
        if let Some(group) = report.missing.first() {
            bail!(
                "this node has no replica of group {group}: add the directories of other survivors with --from, or start the survivors and run `covey recover groups`"
            );
        }
        if let Some(cut) = report.missing_cuts.first() {
            bail!(
                "group {} was split from {} at entry {}, which this node lacks, so a recovery would discard its data: recover \
                 from a node that has that entry, or restore a backup",
                cut.child,
                cut.parent,
                cut.index
            );
        }
        regions.run(&config, survivors.best(GroupId::CONTROL))?;
        data.begin_recovery()?;
        let mut remaining: BTreeSet<GroupId> = report.groups.iter().map(|(found, _)| found.group).collect();
        for group in &remaining {
            survivors.copy_state(*group, &config.store_path(restore::STAGING))?;
        }
        let mut groups = BTreeSet::new();
        while let Some(group) = remaining.pop_first() {
            let machine = PlanMachine::new(covey_plan::plan);
            salvage::catch_up((&survivors.best(group).raftdb, &stores.statedb), group, &machine)?;
            remaining.extend(restore_splits::children(stores, group)?);
            survivors.copy_artifacts(group)?;
            groups.insert(group);
        }
        // Only the applied logs show whether their last entries include a cut or a placement.
        let listed = restore_splits::update_catalog(stores, &BTreeSet::new())?;
        check_all_kept(&stores.statedb.groups()?, &listed)?;
        let groups = &groups & &restore_splits::reconcile(stores, &BTreeSet::new())?;
        let mut behind = BTreeMap::new();
        for group in groups.iter().filter(|group| **group != GroupId::CONTROL) {
            behind.insert(*group, group_time(&stores.statedb.group(*group).read())?);
        }
        let operation = Operation::new("recover", "");
        let reset = restore::Reset {
            as_of: None,
            operation,
            behind,
        };
        let identity = restore::reset_to_single_node(&config, stores, &groups, reset)?;
        data.end_recovery(&identity)?;
        Ok(identity)
    });
    recovering.await?
}

/// Rejects a recovery whose catalog does not list every group with local state.
fn check_all_kept(stored: &[GroupId], listed: &BTreeSet<GroupId>) -> anyhow::Result<()> {
    if let Some(group) = stored.iter().find(|group| !listed.contains(*group)) {
        bail!(
            "this node lacks the entry that created group {group}, so a recovery would discard its data: recover from another \
             node, or restore a backup"
        );
    }
    Ok(())
}

fn inspect_stores(survivors: &Survivors) -> anyhow::Result<RecoveryReport> {
    let control = survivors
        .best(GroupId::CONTROL)
        .statedb
        .group(GroupId::CONTROL)
        .read();
    let Some(Record::Cluster(cluster)) = control.get(&Key::Cluster)? else {
        bail!(
            "this node has no replica of the control group, which defines the cluster: recover from another node, or restore a backup"
        );
    };
    let mut report = RecoveryReport {
        groups: Vec::new(),
        missing: Vec::new(),
        missing_cuts: Vec::new(),
        files_missing: 0,
    };
    let slots = control.get(&Key::SlotTable)?.map(SlotTable::try_from);
    let slots = slots.transpose()?.unwrap_or_default();
    let mut remaining: BTreeSet<GroupId> = (0..cluster.next_group).map(GroupId::new).collect();
    // The control group may not have placed these yet.
    let mut children = BTreeSet::new();
    let mut states = BTreeMap::new();
    while let Some(group) = remaining.pop_first() {
        let is_required = match control.get(&Key::Placement(group))? {
            Some(Record::Placement(placement)) => {
                placement.is_created() && !is_in_ancestor(&slots, group, &children, &report.missing)
            }
            _ if children.contains(&group) => true,
            _ => continue,
        };
        let stores = survivors.best(group);
        for child in restore_splits::children(stores, group)? {
            children.insert(child);
            remaining.insert(child);
        }
        match salvage::inspect(&stores.raftdb, &stores.statedb, group)? {
            Some(found) => {
                let (at, files) = inspect_group(survivors, group)?;
                report.groups.push((found, at));
                report.files_missing += files;
            }
            None if is_required => report.missing.push(group),
            None => {}
        }
    }
    let ends = report.groups.iter().map(|(found, _)| (found.group, found.last));
    let ends: BTreeMap<GroupId, u64> = ends.collect();
    for group in survivors.groups() {
        states.extend(
            survivors
                .best(group)
                .statedb
                .group(group)
                .shard_state()?
                .map(|it| (group, it)),
        );
    }
    report.missing_cuts = missing_cuts(&states, &ends);
    Ok(report)
}

/// The cuts that led to a local state, and that lie beyond the last local entry of their parent, given in `ends`.
fn missing_cuts(states: &BTreeMap<GroupId, ShardState>, ends: &BTreeMap<GroupId, u64>) -> Vec<Cut> {
    let mut missing = BTreeMap::new();
    for cut in states.values().flat_map(|state| &state.lineage) {
        if ends.get(&cut.parent).is_some_and(|last| *last < cut.index) {
            missing.insert(cut.child, *cut);
        }
    }
    missing.into_values().collect()
}

/// Whether a published child's entities are still in the local replica of an ancestor, because that has not applied the cut. The
/// recovery then creates the child from the ancestor's log, or drops the cut if the node has neither. `split_off` has the
/// children of the local states, and `missing` must include any missing ancestor.
fn is_in_ancestor(
    slots: &SlotTable,
    group: GroupId,
    split_off: &BTreeSet<GroupId>,
    missing: &[GroupId],
) -> bool {
    let origin = slots.origin(group);
    !split_off.contains(&group) && origin.is_some_and(|cut| !missing.contains(&cut.parent))
}

/// The time of a group's last entry, and the number of its files that are incomplete on the survivors.
fn inspect_group(survivors: &Survivors, group: GroupId) -> anyhow::Result<(Timestamp, usize)> {
    let view = survivors.best(group).statedb.group(group).read();
    let clock = view.get(&Key::Clock)?;
    let clock = clock.and_then(|record| GroupClock::try_from(record).ok());
    let mut missing = BTreeSet::new();
    view.scan(&Key::Clock, &mut |_, record| {
        for file in record.files() {
            if !file.chunks.iter().all(|chunk| survivors.has_chunk(*chunk)) {
                missing.insert(file.digest);
            }
        }
        std::ops::ControlFlow::Continue(())
    })?;
    Ok((clock.map_or(Timestamp::MIN, |clock| clock.now), missing.len()))
}

#[cfg(test)]
mod tests {
    use covey_state::topology::split::Shard;

    use super::*;

    #[test]
    fn cut_is_missing_if_a_local_descendant_is_ahead_of_the_parents_log() {
        let [root, child, grandchild] = [1, 2, 3].map(GroupId::new);
        let [first, second] =
            [(root, child, 10), (child, grandchild, 20)].map(|(parent, child, index)| Cut {
                parent,
                child,
                shard: Shard::ALL,
                index,
            });
        let state = |lineage: &[Cut]| ShardState {
            shard: Shard::ALL,
            pending: None,
            children: Vec::new(),
            lineage: lineage.to_vec(),
        };
        let states = BTreeMap::from([(child, state(&[first])), (grandchild, state(&[first, second]))]);
        let ends = |of_root: u64, of_child: u64| BTreeMap::from([(root, of_root), (child, of_child)]);
        assert_eq!(missing_cuts(&states, &ends(9, 25)), [first]);
        assert_eq!(missing_cuts(&states, &ends(10, 19)), [second]);
        assert!(missing_cuts(&states, &ends(10, 20)).is_empty());
        assert!(missing_cuts(&BTreeMap::new(), &ends(9, 0)).is_empty());
    }

    #[test]
    fn recovery_that_would_erase_a_local_group_is_rejected() {
        let [root, child] = [1, 2].map(GroupId::new);
        check_all_kept(&[root], &BTreeSet::from([root, child])).unwrap();
        let error = check_all_kept(&[root, child], &BTreeSet::from([root])).unwrap_err();
        assert!(error.to_string().contains(&format!("group {child}")), "{error}");
    }

    #[test]
    fn published_child_is_required_only_if_no_local_ancestor_has_its_entities() {
        let [root, child, grandchild] = [1, 2, 3].map(GroupId::new);
        let mut slots = SlotTable::default();
        for (parent, child) in [(root, child), (child, grandchild)] {
            let cut = Cut {
                parent,
                child,
                shard: Shard::ALL,
                index: child.get(),
            };
            slots.cuts.insert(parent, vec![cut]);
        }
        let covered = |split_off: &[GroupId], missing: &[GroupId]| {
            let split_off: BTreeSet<GroupId> = split_off.iter().copied().collect();
            [root, child, grandchild].map(|group| is_in_ancestor(&slots, group, &split_off, missing))
        };
        assert_eq!(covered(&[], &[]), [false, true, true]);
        assert_eq!(covered(&[child], &[]), [false, false, true]);
        assert_eq!(covered(&[child], &[child]), [false; 3]);
        assert_eq!(covered(&[], &[root, child]), [false; 3]);
    }
}
