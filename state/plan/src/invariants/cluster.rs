//! Invariants for the cluster, its nodes and placements.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::id::{GroupId, NodeId};
use covey_state::key::Key;
use covey_state::machine::state_reader::MemoryState;
use covey_state::record::Record;
use covey_state::slot::Span;
use covey_state::topology::{Cluster, Node, NodeState, Placement};

use crate::invariants::{ensure, split};

/// Node ids are smaller than the next node id.
pub(super) fn node_ids_below_next(view: &MemoryState) -> Result<(), String> {
    let next = cluster(view).map_or(0, |cluster| cluster.next_node);
    nodes(view)
        .keys()
        .try_for_each(|id| ensure(id.get() < next, || format!("{id} exists, the next is {next}")))
}

/// No two nodes share a peer address, removed nodes aside.
pub(super) fn peer_addresses_are_unique(view: &MemoryState) -> Result<(), String> {
    let mut addresses = BTreeSet::new();
    for node in nodes(view)
        .values()
        .filter(|node| node.state != NodeState::Removed)
    {
        ensure(addresses.insert(&node.peer_addr), || {
            format!("duplicate peer address {}", node.peer_addr)
        })?;
    }
    Ok(())
}

/// Group members exist and are not removed; the voter count is odd; no voter is a learner; the preferred leader is a voter.
pub(super) fn placements_reference_existing_nodes(view: &MemoryState) -> Result<(), String> {
    let nodes = nodes(view);
    for (group, placement) in placements(view) {
        for id in placement.voters.iter().chain(&placement.learners) {
            let present = nodes.get(id).is_some_and(|node| node.state != NodeState::Removed);
            ensure(present, || format!("{group} includes missing node {id}"))?;
        }
        ensure(placement.voters.len() % 2 == 1, || {
            format!("{group} has {} voters", placement.voters.len())
        })?;
        ensure(placement.voters.is_disjoint(&placement.learners), || {
            format!("{group} has a voter that is also a learner")
        })?;
        let leader = placement.preferred_leader;
        ensure(
            leader.is_none_or(|leader| placement.voters.contains(&leader)),
            || format!("{group} prefers leader {leader:?}, which is not a voter"),
        )?;
    }
    Ok(())
}

/// A group that has not been created yet has one voter.
pub(super) fn uncreated_groups_have_one_voter(view: &MemoryState) -> Result<(), String> {
    let mut uncreated = placements(view).filter(|(_, placement)| !placement.is_created());
    uncreated.try_for_each(|(group, placement)| {
        ensure(placement.voters.len() == 1, || {
            format!("{group} is not created and has {} voters", placement.voters.len())
        })
    })
}

/// The spans of the namespaces and the children of splits cover all data groups without gaps or overlaps.
pub(super) fn namespaces_partition_the_groups(view: &MemoryState) -> Result<(), String> {
    let Some(cluster) = cluster(view) else {
        return Ok(());
    };
    let mut spans: Vec<Span> = Vec::new();
    for (_, record) in view.entries() {
        if let Record::Namespace(namespace) = record {
            spans.push(namespace.span);
        }
    }
    spans.extend(split::children(view).into_iter().map(|child| Span {
        first: child.get(),
        groups: 1,
    }));
    spans.sort_by_key(|span| span.first);
    let mut next = 1;
    for span in spans {
        ensure(span.first == next, || {
            format!("a span begins at {} and not at {next}", span.first)
        })?;
        next = span.end();
    }
    ensure(next == cluster.next_group, || {
        format!("the last span ends before {next}")
    })
}

/// The control group and every data group have a placement, and no others.
pub(super) fn every_group_is_placed(view: &MemoryState) -> Result<(), String> {
    let groups = cluster(view).map_or(0, |cluster| cluster.next_group);
    let placed = placements(view).map(|(group, _)| group.get());
    let reserved: BTreeSet<u64> = split::table(view)
        .pending
        .values()
        .map(|child| child.get())
        .collect();
    ensure(
        placed.eq((0..groups).filter(|group| !reserved.contains(group))),
        || format!("not all {groups} groups are placed exactly once"),
    )
}

/// A deployment has at most its desired number of replicas, all on existing nodes.
pub(super) fn deployments_respect_replica_count(view: &MemoryState) -> Result<(), String> {
    let nodes = nodes(view);
    for (key, record) in view.entries() {
        if let (Key::Deployment(name), Record::Deployment(deployment)) = (key, record) {
            let placed = deployment.placement.len();
            ensure(placed <= deployment.replicas() as usize, || {
                format!("{name} has {placed} replicas")
            })?;
            let missing = deployment.placement.iter().find(|node| !nodes.contains_key(node));
            ensure(missing.is_none(), || {
                format!("{name} has a replica on {missing:?}")
            })?;
        }
    }
    Ok(())
}

/// A rollout is at a valid step, and neither its candidate nor a rolled-back version is the stable version.
pub(super) fn rollout_versions_are_distinct(view: &MemoryState) -> Result<(), String> {
    for (key, record) in view.entries() {
        let (Key::Deployment(name), Record::Deployment(deployment)) = (key, record) else {
            continue;
        };
        let Some(progress) = &deployment.progress else {
            continue;
        };
        ensure(deployment.spec.rollout.is_some(), || {
            format!("{name} has an undeclared rollout")
        })?;
        let others = [
            progress.rolled_back,
            progress.current.as_ref().map(|current| current.version),
        ];
        ensure(!others.contains(&Some(progress.stable)), || {
            format!(
                "{name} has stable version {} as its candidate or rejected version",
                progress.stable
            )
        })?;
        if let Some(current) = &progress.current {
            let step_exists = current.step.is_none() || current.step().is_some();
            ensure(step_exists && progress.number > 0, || {
                format!(
                    "{name} is at step {:?} of rollout {}",
                    current.step, progress.number
                )
            })?;
        }
    }
    Ok(())
}

/// The cluster, if this is the control group's map.
pub(super) fn cluster(view: &MemoryState) -> Option<&Cluster> {
    view.entries().find_map(
        |(_, record)| {
            if let Record::Cluster(cluster) = record { Some(cluster) } else { None }
        },
    )
}

fn nodes(view: &MemoryState) -> BTreeMap<NodeId, &Node> {
    let mut nodes = BTreeMap::new();
    for (key, record) in view.entries() {
        if let (Key::Node(id), Record::Node(node)) = (key, record) {
            nodes.insert(*id, node);
        }
    }
    nodes
}

fn placements(view: &MemoryState) -> impl Iterator<Item = (GroupId, &Placement)> {
    view.entries().filter_map(|(key, record)| {
        if let (Key::Placement(group), Record::Placement(placement)) = (key, record) {
            return Some((*group, placement));
        }
        None
    })
}
