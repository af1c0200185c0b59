//! The control group changes for restoring a cluster from a backup onto one new node.
//!
//! Invariants: all former nodes are removed, and their ids are never reused; the new node is the only member of every group; the
//! rest of the catalog is unchanged.

mod audit;
mod splits;

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use crate::catalog::completeness;
use crate::id::{GroupId, NodeId, Timestamp};
use crate::key::Key;
use crate::machine::change::Change;
use crate::machine::clock::GroupClock;
use crate::machine::state_reader::{Fault, StateReader};
use crate::machine::version::ClusterFeature;
use crate::record::Record;
use crate::topology::{Cluster, Node, NodeSpec, NodeState, Placement};

pub use self::audit::{RestoreEvent, audit_restore};
pub use self::splits::reconcile_splits;

/// A restored cluster and the changes that create it.
#[derive(Debug, Clone, PartialEq)]
pub struct RestoredCluster {
    /// The cluster under its new id.
    pub cluster: Cluster,
    /// The id of its only node.
    pub node: NodeId,
    /// The groups that had been created, including the control group.
    pub groups: Vec<GroupId>,
    /// The changes to the control group.
    pub changes: Vec<Change>,
}

/// Plans a restore under the new id `cluster`, with `first` as the only node. Returns `None` if `control` holds no cluster.
/// Every group has the writes that were acknowledged before `as_of`, if that is known.
///
/// # Errors
/// When the group cannot be read.
pub fn plan_restore(
    control: &dyn StateReader,
    cluster: u128,
    first: &NodeSpec,
    as_of: Option<Timestamp>,
) -> Result<Option<RestoredCluster>, Fault> {
    let Some(Record::Cluster(former)) = control.get(&Key::Cluster)? else {
        return Ok(None);
    };
    let node = NodeId::new(former.next_node);
    let mut cluster = successor(former, cluster, as_of);
    completeness::record_restore(control, &mut cluster, as_of.unwrap_or(Timestamp::MIN))?;
    let mut changes = remove_former_nodes(control)?;
    changes.push(Change::Put(Key::Cluster, cluster.clone().into()));
    changes.push(Change::Put(
        Key::Node(node),
        new_node(node, first, group_time(control)?).into(),
    ));
    let mut groups = Vec::new();
    control.scan(&Key::Placement(GroupId::CONTROL), &mut |key, record| {
        let (Key::Placement(group), Record::Placement(placement)) = (&key, record) else {
            return ControlFlow::Break(());
        };
        if placement.is_created() {
            groups.push(*group);
        }
        changes.push(Change::Put(key, single_node_placement(node, &placement).into()));
        ControlFlow::Continue(())
    })?;
    Ok(Some(RestoredCluster {
        cluster,
        node,
        groups,
        changes,
    }))
}

/// The record of the cluster that continues `former` under a new id.
fn successor(mut cluster: Cluster, id: u128, as_of: Option<Timestamp>) -> Cluster {
    if let Some(as_of) = as_of
        && cluster.version.supports(ClusterFeature::BackupSchedules)
    {
        cluster.end_history(as_of);
    } else {
        cluster.restored_from = None;
    }
    if cluster.restored_from.is_none() || cluster.version.lacks(ClusterFeature::GroupRecovery) {
        cluster.recoveries.earlier.clear();
    }
    cluster.recoveries.history = None;
    cluster.recoveries.origin = match as_of {
        Some(at) if cluster.version.supports(ClusterFeature::GroupRecovery) => Some((cluster.id, at)),
        _ => None,
    };
    Cluster {
        id,
        next_node: cluster.next_node + 1,
        // A promoted mirror is no longer a copy.
        mirror_as_of: None,
        ..cluster
    }
}

/// The change that lifts a restored group's fence, which applied only to the former cluster.
///
/// # Errors
/// When the group cannot be read.
pub fn lift_fence(group: &dyn StateReader) -> Result<Option<Change>, Fault> {
    let clock = group.get(&Key::Clock)?.map(GroupClock::try_from).transpose()?;
    let lifted = |clock| GroupClock {
        is_fenced: false,
        ..clock
    };
    let fenced = clock.filter(|clock| clock.is_fenced);
    Ok(fenced.map(|clock| Change::Put(Key::Clock, lifted(clock).into())))
}

/// The time of a group's last entry.
///
/// # Errors
/// When the group cannot be read.
pub fn group_time(group: &dyn StateReader) -> Result<Timestamp, Fault> {
    let clock = group.get(&Key::Clock)?;
    let clock = clock.and_then(|record| GroupClock::try_from(record).ok());
    Ok(clock.map_or(Timestamp::MIN, |clock| clock.now))
}

fn remove_former_nodes(control: &dyn StateReader) -> Result<Vec<Change>, Fault> {
    let mut changes = Vec::new();
    control.scan(&Key::Node(NodeId::new(0)), &mut |key, record| {
        let Record::Node(node) = record else {
            return ControlFlow::Break(());
        };
        if node.state != NodeState::Removed {
            let state = NodeState::Removed;
            changes.push(Change::Put(key, Node { state, ..node }.into()));
        }
        ControlFlow::Continue(())
    })?;
    Ok(changes)
}

fn new_node(id: NodeId, spec: &NodeSpec, joined_at: Timestamp) -> Node {
    Node {
        id,
        peer_addr: spec.peer_addr.clone(),
        api_addr: spec.api_addr.clone(),
        region: spec.region.clone(),
        zone: spec.zone.clone(),
        binary: spec.binary.clone(),
        state: NodeState::Active,
        joined_at,
        certificate: spec.certificate.clone(),
        serves_only: false,
    }
}

/// The placement of a group whose only member is `node`. The node creates the group if it did not exist yet.
fn single_node_placement(node: NodeId, former: &Placement) -> Placement {
    Placement {
        revision: former.revision + 1,
        voters: BTreeSet::from([node]),
        preferred_leader: Some(node),
        weight: former.weight,
        maker: former.maker.map(|_| node),
        ..Placement::default()
    }
}
