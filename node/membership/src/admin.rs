//! Admin operations on the cluster: status, node removal, and the replicas on each node.

use std::time::Duration;

use covey_cluster::Consistency;
use covey_proto::convert::cluster::node_state;
use covey_proto::v1;
use covey_proto::v1::list_groups_reply::Replica;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::topology::{Cluster, Node, NodeState, Placement};
use covey_state::{Command, GroupId, NodeId};
use futures::future::BoxFuture;
use uuid::Uuid;

use super::removal;
use super::report::{Reports, is_settled};

/// How long a node may take to report before it counts as unreachable.
pub(super) const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The cluster status, based on a linearizable read of the catalog.
pub fn status<'a>(
    context: &'a Context,
    caller: &'a Caller,
) -> BoxFuture<'a, Result<v1::ClusterStatus, Failure>> {
    Box::pin(async move {
        let catalog = fresh_catalog(context, caller).await?;
        let cluster = require_cluster(&catalog)?;
        let reports = Reports::gather(context, caller, &catalog, REPORT_TIMEOUT).await;
        // A joining node may take a second to respond. Groups may have been assigned to it meanwhile, but not moved yet.
        let catalog = fresh_catalog(context, caller).await?;
        let leaders = reports.leaders();
        let leaderless = catalog
            .placements
            .keys()
            .filter(|group| !leaders.contains_key(*group))
            .count();
        let (members_wanted, members_in_place) = reports.progress(&catalog.placements);
        // Clients wait for this count to reach 0, so it includes groups whose members no leader confirms.
        let moving = catalog
            .placements
            .iter()
            .filter(|(group, placement)| {
                let is_outdated = **group == GroupId::CONTROL && !has_all_nodes(&catalog, placement);
                is_outdated
                    || leaders
                        .get(*group)
                        .is_none_or(|leader| !is_settled(leader, placement))
            })
            .count();
        Ok(v1::ClusterStatus {
            id: Uuid::from_u128(cluster.id).to_string(),
            name: cluster.name.clone(),
            groups: catalog.placements.len().saturating_sub(1) as u64,
            group_ids: catalog.placements.keys().map(|group| group.get()).collect(),
            groups_splitting: catalog.slots.pending.len() as u64,
            replication_factor: cluster.replication_factor,
            version: cluster.version.get(),
            nodes: catalog
                .nodes
                .values()
                .map(|node| reports.describe(node))
                .collect(),
            groups_moving: moving as u64,
            groups_without_leader: leaderless as u64,
            members_wanted,
            members_in_place,
            artifacts: Some(reports.artifacts()),
            dropped_features: catalog
                .views
                .values()
                .map(|it| catalog.dropped(it).count() as u64)
                .sum(),
            groups_recovering: cluster
                .recoveries
                .repairs
                .keys()
                .map(|group| group.get())
                .collect(),
            stream_recoveries: crate::recovery::stream_recoveries(&catalog),
            stopped_entries: reports.stopped_entries(),
            encrypted_at_rest: context.config.key.is_some(),
        })
    })
}

/// Whether the control group's placement has every active node. Otherwise a node has just joined, and groups are about to move.
fn has_all_nodes(catalog: &ControlState, control: &Placement) -> bool {
    let mut nodes = catalog.nodes.values();
    nodes.all(|node| node.state != NodeState::Active || control.contains(node.id))
}

/// Changes the state of a node in the cluster.
pub async fn set_node_state(
    context: &Context,
    caller: &Caller,
    request: v1::SetNodeStateRequest,
) -> Result<v1::Node, Failure> {
    let node: NodeId = request
        .node
        .parse()
        .map_err(|error: covey_state::id::ParseIdError| Failure::invalid("node", error.to_string()))?;
    let state = node_state(request.state, "state")?;
    if state == NodeState::Removed {
        removal::check(context, caller, node, request.allow_artifact_loss).await?;
    }
    context
        .groups
        .propose_unique(caller, GroupId::CONTROL, Command::SetNodeState(node, state))
        .await?;
    let catalog = fresh_catalog(context, caller).await?;
    let found: &Node = catalog
        .nodes
        .get(&node)
        .ok_or_else(|| Failure::not_found("node", node.to_string()))?;
    Ok(found.clone().into())
}

/// The replicas on every node that responds.
pub async fn all_replicas(context: &Context, caller: &Caller) -> Vec<Replica> {
    let catalog = context.control.current();
    Reports::gather(context, caller, &catalog, REPORT_TIMEOUT)
        .await
        .into_replicas()
}

pub fn describe(context: &Context) -> v1::GetNodeReply {
    let cluster = context
        .control
        .current()
        .cluster
        .as_ref()
        .map(|cluster| Uuid::from_u128(cluster.id).to_string());
    v1::GetNodeReply {
        node_id: context.groups.node().to_string(),
        cluster_id: cluster.unwrap_or_default(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        config: context.config.to_string(),
    }
}

/// Builds a snapshot of a group on this node now; returns the index of its last entry.
pub async fn take_snapshot(context: &Context, group: GroupId) -> Result<u64, Failure> {
    let host = context.groups.host();
    host.snapshot(group).await?;
    Ok(host
        .group(group)
        .and_then(|status| status.snapshot_index)
        .unwrap_or(0))
}

pub(crate) fn require_cluster(catalog: &ControlState) -> Result<&Cluster, Failure> {
    catalog
        .cluster
        .as_ref()
        .ok_or_else(|| Failure::unavailable("the cluster, which is being created,"))
}

/// Reads the control group's state with linearizable consistency, unless the caller allows stale state and there is no quorum.
pub async fn fresh_catalog(context: &Context, caller: &Caller) -> Result<ControlState, Failure> {
    let groups = &context.groups;
    if let Some(catalog) = groups.stopped_catalog(caller) {
        return Ok(ControlState::clone(&catalog));
    }
    let fresh = Consistency::Linearizable;
    let consistency = groups.choose_consistency(caller, GroupId::CONTROL, fresh).await?;
    let read = groups.view(GroupId::CONTROL, consistency, caller.deadline);
    let (view, point) = read.await?;
    context
        .compute
        .run_now(move || ControlState::read(&view, point.index))
        .await
        .map_err(Failure::from)
}
