//! Serves a group's log to mirrors, and fences the cluster on failover (`docs/internals/design/recovery.md`).
//!
//! Invariant: only applied entries are served, and each page reports a time up to which no acknowledged write is missing.

use std::collections::BTreeSet;
use std::sync::Arc;

use covey_cluster::Consistency;
use covey_cluster::replay::request_of;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::{ClusterFeature, Command, GroupId, Key, Record, Timestamp};
use futures::future::{BoxFuture, try_join_all};
use uuid::Uuid;

use crate::splits::wait_until_placed;

/// The total entry size at which a page is full.
const PAGE_BYTES: usize = 2 << 20;

/// A page of a group's log from this node, or else from the nearest one that has the group.
pub fn read<'a>(
    context: &'a Context,
    caller: &'a Caller,
    request: v1::ReadLogRequest,
) -> BoxFuture<'a, Result<v1::LogPage, Failure>> {
    Box::pin(async move {
        let group = GroupId::new(request.group);
        wait_until_placed(context, caller, group).await?;
        let local_error = match read_local(context, caller, request).await {
            Err(failure) => failure,
            page => return page,
        };
        let read = |node| async move {
            let mut peer = context.peers.transfer_peer(node)?;
            let reply = peer.read_log(caller.request(request)).await;
            let reply = reply.map_err(|status| Failure::from_peer(node, status))?;
            Ok(reply.into_inner())
        };
        let groups = &context.groups;
        let nodes = groups.nearest(group, Consistency::Linearizable);
        groups
            .call_replicas_after(caller, group, local_error, nodes, read)
            .await
    })
}

/// A page of the log of the replica on this node.
pub async fn read_local(
    context: &Context,
    caller: &Caller,
    request: v1::ReadLogRequest,
) -> Result<v1::LogPage, Failure> {
    let group = GroupId::new(request.group);
    let host = context.groups.host().clone();
    let requested_at = context.clock.now();
    let point = host
        .read(group, Consistency::Linearizable, caller.deadline)
        .await?;
    let mut page = v1::LogPage::default();
    if group == GroupId::CONTROL {
        let catalog = catalog_at(context, caller, point.index).await?;
        page.groups = catalog.created_groups().map(GroupId::get).collect();
        let cuts = catalog.slots.cuts.values().flatten();
        page.split_groups = cuts.map(|cut| cut.child.get()).collect();
    } else if let Some(state) = context.groups.statedb().group(group).shard_state()? {
        page.groups = state.children.iter().map(|cut| cut.child.get()).collect();
    }
    page.cluster_id = local_cluster_id(context)?;
    let fill = move || {
        let Some(entries) = host.log(group, request.first..point.index + 1, PAGE_BYTES)? else {
            return Ok(v1::LogPage { cut: true, ..page });
        };
        let mut latest = Timestamp::MIN;
        for entry in &entries {
            if let Some(request) = request_of(entry)? {
                latest = latest.max(request.at);
                page.files.extend(
                    request
                        .command
                        .stores()
                        .files()
                        .into_iter()
                        .cloned()
                        .map(v1::Artifact::from),
                );
            }
        }
        // An entry is acknowledged after all before it in the log were proposed.
        let more = request.first + entries.len() as u64 <= point.index;
        let complete_until_micros = if more { latest.min(requested_at) } else { requested_at }.micros();
        Ok::<_, Failure>(v1::LogPage {
            entries,
            more,
            complete_until_micros,
            ..page
        })
    };
    let filled = covey_runtime::blocking::spawn(fill).await;
    filled.map_err(|error| Failure::internal("reading a log", error))?
}

/// Fences every group, or lifts the fences. The control group comes first, so that no group is created meanwhile.
pub async fn fence(context: &Context, caller: &Caller, request: v1::SetFenceRequest) -> Result<(), Failure> {
    let expected = &request.cluster_id;
    let id = local_cluster_id(context)?;
    if !expected.is_empty() && *expected != id {
        return Err(Failure::invalid(
            "cluster_id",
            format!("`{expected}` is not this cluster, which is {id}"),
        ));
    }
    let command = Command::Fence(request.fenced);
    let applied = context
        .groups
        .propose_unique(caller, GroupId::CONTROL, command)
        .await?;
    let catalog = catalog_at(context, caller, applied.position.index).await?;
    let can_split = catalog
        .cluster
        .as_ref()
        .is_some_and(|it| it.version.supports(ClusterFeature::Splits));
    let mut known: BTreeSet<GroupId> = catalog.created_groups().collect();
    let mut next: Vec<GroupId> = known
        .iter()
        .copied()
        .filter(|it| *it != GroupId::CONTROL)
        .collect();
    while !next.is_empty() {
        let mut fences = Vec::new();
        for group in next {
            fences.push(fence_group(context, caller, group, request.fenced, can_split));
        }
        next = try_join_all(fences).await?.concat();
        next.retain(|child| known.insert(*child));
    }
    tracing::warn!(fenced = request.fenced, by = %caller.by, "cluster fence updated");
    Ok(())
}

/// Sets a data group's fence, and returns the groups that it has split off. Any later child inherits the fence.
async fn fence_group(
    context: &Context,
    caller: &Caller,
    group: GroupId,
    is_fenced: bool,
    can_split: bool,
) -> Result<Vec<GroupId>, Failure> {
    wait_until_placed(context, caller, group).await?;
    let groups = &context.groups;
    let command = Command::Fence(is_fenced);
    groups.propose_unique(caller, group, command).await?;
    // Nodes of earlier releases cannot read the key.
    if !can_split {
        return Ok(Vec::new());
    }
    let read = groups.get(caller, group, Key::Shard, Consistency::Linearizable);
    Ok(match read.await? {
        Some(Record::Shard(state)) => state.children.iter().map(|cut| cut.child).collect(),
        _ => Vec::new(),
    })
}

/// The catalog as of at least this control group index.
async fn catalog_at(context: &Context, caller: &Caller, index: u64) -> Result<Arc<ControlState>, Failure> {
    let is_applied = |control: &ControlState| control.index >= index;
    context.control.wait_for(is_applied, caller.deadline).await
}

fn local_cluster_id(context: &Context) -> Result<String, Failure> {
    let id = context
        .control
        .current()
        .cluster
        .as_ref()
        .map(|cluster| Uuid::from_u128(cluster.id));
    Ok(id.ok_or_else(|| Failure::unavailable("the catalog"))?.to_string())
}
