//! Backups, restores of the whole cluster, and recoveries of lost groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_state::entity::EntityKey;
use covey_state::governance::restore::{plan_restore, reconcile_splits};
use covey_state::topology::NodeSpec;
use covey_state::topology::recovery::{Loss, RecoveryCommand};
use covey_state::{Command, GroupId, NodeId, Timestamp};
use tokio::time::Instant;

use super::cluster::{Cluster, Sim};
use super::group::{Group, IN_MEMORY};
use super::model::Version;
use super::schema::View;
use super::{checks, node};

/// The node that each recovery declares as lost. No placement has it, because the simulation does not use placements.
const LOST_NODE: NodeId = NodeId::new(2);

/// Snapshots of all groups, from slightly different times.
#[derive(Clone)]
pub(super) struct Backup {
    /// It has every write that was acknowledged before this time.
    as_of: Timestamp,
    groups: BTreeMap<GroupId, Group>,
    /// The model's state at that time.
    acknowledged: BTreeMap<(i64, View), Version>,
    finished_erasures: BTreeSet<u64>,
    losses: u64,
    has_outdated_rows: bool,
}

/// What a lost group is recovered from.
pub(super) enum Source<'a> {
    Backup(&'a Backup),
    /// A surviving replica that has lagged since these snapshots.
    Replica(&'a Backup),
    Empty,
}

/// Copies the control group, and then each data group after a pause of up to `gap_ms_max`. No group may split meanwhile.
pub(super) async fn back_up(sim: &Sim, gap_ms_max: u64) -> Backup {
    let (mut backup, groups) = {
        let cluster = sim.lock();
        cluster.trace("== backup");
        let control = cluster.groups[&GroupId::CONTROL].data.clone();
        let backup = Backup {
            as_of: cluster.now(),
            groups: BTreeMap::from([(GroupId::CONTROL, control)]),
            acknowledged: cluster.model.acknowledged.clone(),
            finished_erasures: cluster.finished_erasures.clone(),
            losses: cluster.losses,
            has_outdated_rows: cluster.has_outdated_rows,
        };
        (backup, Vec::from_iter(cluster.groups.keys().copied().skip(1)))
    };
    for group in groups {
        sim.pause(0, gap_ms_max).await;
        let cluster = sim.lock();
        let data = &cluster.groups[&group].data;
        cluster.trace(format_args!("== snapshot of {group}@{}", data.index));
        backup.groups.insert(group, data.clone());
    }
    backup
}

/// Replaces the cluster with a backup, as `node/src/run/restore.rs` does.
pub(super) fn restore(sim: &Sim, backup: &Backup) {
    let cluster = &mut *sim.lock();
    cluster.note("restores", format_args!("to {:?}", backup.as_of));
    cluster.losses += 1;
    cluster.groups.clear();
    for (group, snapshot) in &backup.groups {
        let mut data = snapshot.clone();
        data.restart(cluster.now());
        cluster.host(*group, data);
    }
    let shards = backup.groups.iter();
    let shards = shards.filter_map(|(group, data)| Some((*group, data.shard_state()?)));
    let id = history_id(cluster);
    let control = &mut cluster.hosted(GroupId::CONTROL).data;
    control.change(reconcile_splits(&control.state, &shards.collect()).expect(IN_MEMORY));
    let restored =
        plan_restore(&control.state, id, &node_spec("restored"), Some(backup.as_of)).expect(IN_MEMORY);
    control.change(restored.expect("the backup has a cluster").changes);
    cluster.read_control();
    cluster.model.acknowledged = backup.acknowledged.clone();
    cluster.finished_erasures = backup.finished_erasures.clone();
    cluster.has_outdated_rows = backup.has_outdated_rows;
    for node in 0..cluster.nodes.len() {
        node::crash(sim, cluster, node);
    }
    note_losses(cluster, |_| true);
}

/// Loses data groups, and recovers them a few seconds later, as `node/membership/src/recovery.rs` does. All cuts must be published.
pub(super) async fn lose(sim: &Sim, lost: &BTreeMap<GroupId, Source<'_>>) {
    let mut loss = Loss {
        nodes: BTreeSet::from([LOST_NODE]),
        ..Loss::default()
    };
    {
        let cluster = &mut *sim.lock();
        if cluster.control.awaits_reconciliation() {
            cluster.tally.count("losses during a reconciliation");
        }
        let earlier_losses = cluster.losses;
        cluster.losses += 1;
        loss.history = history_id(cluster);
        for (group, source) in lost {
            let (name, backup) = match source {
                Source::Backup(backup) => ("groups recovered from a backup", Some(*backup)),
                Source::Replica(backup) => ("groups recovered from a replica", Some(*backup)),
                Source::Empty => ("groups recovered empty", None),
            };
            let mut data = surviving_data(cluster, *group, backup);
            if backup.is_some_and(|it| it.losses < earlier_losses) {
                // What an earlier loss has taken from a view need not return.
                data.copies
                    .limit(|event, view| cluster.floors(event).get(&view).copied());
                cluster.has_outdated_rows = true;
                limit_acknowledgments(cluster);
            }
            cluster.note(name, format_args!("{group}@{}", data.index));
            cluster.host(*group, data);
            cluster.hosted(*group).is_lost = true;
            loss.groups
                .insert(*group, backup.map_or(Timestamp::default(), |it| it.as_of));
        }
        note_losses(cluster, |group| lost.contains_key(&group));
    }
    sim.pause(100, 3_000).await;
    {
        let cluster = &mut *sim.lock();
        cluster.execute(
            GroupId::CONTROL,
            Command::Recover(RecoveryCommand::Begin(loss).into()),
        );
        // A recovery waits until every node has applied that entry, so no node is isolated.
        for node in &mut cluster.nodes {
            node.isolated_until = Instant::now();
            node.control = Arc::clone(&cluster.control);
        }
    }
    for group in lost.keys() {
        sim.pause(1, 1_000).await;
        let mut cluster = sim.lock();
        cluster.trace(format_args!("== restart of {group}"));
        let now = cluster.now();
        let hosted = cluster.hosted(*group);
        hosted.data.restart(now);
        hosted.is_lost = false;
    }
    // Pushes that began while a group was down have not seen its loss.
    sim.lock().losses += 1;
}

pub(super) fn node_spec(host: &str) -> NodeSpec {
    NodeSpec {
        peer_addr: format!("{host}:1"),
        api_addr: format!("{host}:2"),
        region: String::new(),
        zone: String::new(),
        binary: env!("CARGO_PKG_VERSION").to_owned(),
        certificate: None,
        serves_only: false,
    }
}

/// What a backup has of a group's present slots. It may be from before the group was split off.
fn surviving_data(cluster: &Cluster, group: GroupId, backup: Option<&Backup>) -> Group {
    let mut source = group;
    let mut data = Group::default();
    if let Some(backup) = backup {
        while !backup.groups.contains_key(&source) {
            let origin = cluster.control.slots.origin(source);
            source = origin.expect("a backup has the groups without a parent").parent;
        }
        data = backup.groups[&source].clone();
    }
    if let Some(shard_state) = cluster.groups[&group].data.shard_state() {
        data.narrow(shard_state, source != group);
    }
    data
}

/// Forgets the acknowledgments of versions that neither the stream nor the view has any more. An earlier recovery has announced their
/// loss. If an older backup returns one to the stream, the view receives it only in the reconciliation.
fn limit_acknowledgments(cluster: &mut Cluster) {
    for ((event, view), version) in std::mem::take(&mut cluster.model.acknowledged) {
        let floors = cluster.floors(event);
        let newest = floors.get(&View::Payments).max(floors.get(&view));
        if let Some(newest) = newest {
            cluster
                .model
                .acknowledged
                .insert((event, view), version.min(*newest));
        }
    }
}

/// Tells the model what the groups still have.
fn note_losses(cluster: &mut Cluster, is_lost: impl Fn(GroupId) -> bool) {
    checks::note_copies(cluster);
    for id in Vec::from_iter(cluster.model.events.keys().copied()) {
        let in_stream = cluster.floors(id).get(&View::Payments).copied();
        let group = cluster.owner(&EntityKey::integer(id));
        let event = cluster.model.events.entry(id).or_default();
        event.survivor = None;
        if is_lost(group) && in_stream != event.versions.len().checked_sub(1) {
            event.losses += 1;
        }
    }
}

/// An ID that no earlier history had. The first is 1.
fn history_id(cluster: &Cluster) -> u128 {
    u128::from(cluster.losses) + 1
}
