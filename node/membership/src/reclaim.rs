//! Returns the disk space of deleted data, which stays in a group's files until they are compacted and in its log until that is
//! purged (`docs/internals/design/recovery.md`).
//!
//! Invariant: unless the disk is full or an operator requests it, a log keeps the entries that the next backup or a mirror needs.

use std::time::Duration;

use covey_cluster::Consistency;
use covey_proto::node::v1 as node_v1;
use covey_proto::v1;
use covey_proto::v1::reclaim_reply::{Dropped, Freed};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::{Failure, chain};
use covey_runtime::metrics::Maintenance;
use covey_state::catalog::Phase;
use covey_state::governance::lifecycle::LifecycleCommand;
use covey_state::machine::clock::Deleted;
use covey_state::machine::validation::wrong_state;
use covey_state::time_span::SECOND;
use covey_state::topology::NodeState;
use covey_state::{ClusterFeature, Command, GroupId, NodeId};
use futures::future::{BoxFuture, join_all};
use tokio::time::Instant;

use crate::admin::{REPORT_TIMEOUT, fresh_catalog};
use crate::report::Reports;

/// How often a node looks for deleted data.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long a deletion must have paused, in microseconds, so that its group is compacted once.
const QUIET_MICROS: i64 = 2 * SECOND;
/// A group up to this size is compacted after any deletion.
const SMALL_GROUP_BYTES: u64 = 256 << 20;
/// A larger one is compacted once the deleted bytes are this fraction of its size.
const DELETED_FRACTION: u64 = 20;
/// How long purging a log, or waiting for the readers of a state, may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a replica may take to apply the deletions that the cluster has acknowledged.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Reclaims this node's space where that is worth a compaction. Runs as long as the node does.
pub(crate) async fn run(context: Context) {
    let task = context.periodic("reclaim", POLL_INTERVAL);
    task.run(context, |context| Box::pin(reclaim_due(context))).await;
}

async fn reclaim_due(context: &Context) -> Result<(), Failure> {
    let mut result = Ok(());
    for group in context.groups.host().group_ids() {
        if let Err(failure) = reclaim_if_due(context, group).await {
            tracing::debug!(%group, reason = chain(&failure), "failed to reclaim disk space; retrying");
            result = result.and(Err(failure));
        }
    }
    result
}

async fn reclaim_if_due(context: &Context, group: GroupId) -> Result<(), Failure> {
    let state = context.groups.statedb().group(group);
    let deleted = match state.deleted() {
        Ok(Some(deleted)) => deleted,
        // A snapshot replaces all of the group's files.
        Ok(None) | Err(covey_storage::Error::InstallUnfinished { .. }) => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    let (_, is_full) = context.disks.local();
    if !is_full && deleted.at.plus_micros(QUIET_MICROS) > context.clock.now() {
        return Ok(());
    }
    let catalog = context.control.current();
    let is_copied = catalog.cluster.as_ref().is_some_and(|cluster| {
        let mut copies = cluster.backup_as_of.into_iter().chain(cluster.mirror_as_of);
        copies.all(|as_of| as_of > deleted.at)
    });
    if is_full || is_copied {
        reclaim_log(context, group, deleted).await?;
    }
    let bytes = state.bytes_in_files();
    // Ordinary compactions remove the dropped rows of a group that is not worth one of its own.
    let measure = move || state.refresh_dropped().and_then(|()| state.unreclaimed_bytes());
    let unreclaimed = covey_runtime::blocking::spawn(measure).await;
    let unreclaimed = unreclaimed.map_err(|error| Failure::internal("measuring deleted rows", error))??;
    if is_full || bytes <= SMALL_GROUP_BYTES || unreclaimed >= bytes / DELETED_FRACTION {
        reclaim_state(context, group).await?;
    }
    Ok(())
}

async fn reclaim_log(context: &Context, group: GroupId, deleted: Deleted) -> Result<(), Failure> {
    let host = context.groups.host();
    if host.log_bytes_through(group, deleted.index) > 0 {
        host.reclaim_log(group, deleted.index, Instant::now() + STEP_TIMEOUT)
            .await?;
    }
    Ok(())
}

async fn reclaim_state(context: &Context, group: GroupId) -> Result<(), Failure> {
    let state = context.groups.statedb().group(group);
    let unreclaimed = state.unreclaimed_bytes()?;
    if unreclaimed == 0 {
        return Ok(());
    }
    context.disks.refresh();
    // A compaction writes the remaining data before it deletes the old files.
    let needed = state.bytes_in_files().saturating_sub(unreclaimed);
    let free = context.disks.local().0.free;
    if needed > free {
        let state = format!("too large to compact with {free} bytes free");
        return Err(wrong_state(
            "group",
            &group.to_string(),
            &state,
            format!("make {needed} bytes free"),
        )
        .into());
    }
    let bytes = context
        .groups
        .host()
        .reclaim_state(group, Instant::now() + STEP_TIMEOUT)
        .await?;
    context
        .metrics
        .maintenance
        .of(Maintenance::Reclaim)
        .add_rewritten(bytes);
    tracing::info!(%group, "reclaimed the disk space of deleted data");
    Ok(())
}

/// This node's groups that have had bulk deletions.
fn deletions(context: &Context) -> Vec<(GroupId, Deleted)> {
    let deleted = |group| Some((group, context.groups.statedb().group(group).deleted().ok()??));
    context
        .groups
        .host()
        .group_ids()
        .into_iter()
        .filter_map(deleted)
        .collect()
}

/// An estimate of the space that this node can reclaim.
pub(crate) fn reclaimable_bytes(context: &Context) -> u64 {
    let bytes = deletions(context).into_iter().map(|(group, deleted)| {
        let state = context.groups.statedb().group(group);
        state.unreclaimed_bytes().unwrap_or(0) + context.groups.host().log_bytes_through(group, deleted.index)
    });
    bytes.sum()
}

/// Reclaims all of this node's space, and returns the number of bytes.
pub fn reclaim_local(context: &Context) -> BoxFuture<'_, Result<u64, Failure>> {
    Box::pin(async move {
        let host = context.groups.host();
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        let reads = host
            .group_ids()
            .into_iter()
            .map(|it| host.read(it, Consistency::Linearizable, deadline));
        // A replica without a quorum reclaims what it has applied.
        join_all(reads).await;
        let mut freed = 0;
        let mut result = Ok(());
        for (group, deleted) in deletions(context) {
            let state = context.groups.statedb().group(group);
            let size = || state.bytes_in_files() + host.log_bytes_through(group, u64::MAX);
            let before = size();
            result = result.and(reclaim_log(context, group, deleted).await);
            result = result.and(reclaim_state(context, group).await);
            freed += before.saturating_sub(size());
        }
        result.map(|()| freed)
    })
}

/// Clears the dropped features, waits for all deletions, and reclaims the space of every node.
pub fn reclaim<'a>(
    context: &'a Context,
    caller: &'a Caller,
    request: v1::ReclaimRequest,
) -> BoxFuture<'a, Result<v1::ReclaimReply, Failure>> {
    Box::pin(async move {
        let catalog = fresh_catalog(context, caller).await?;
        if catalog.version().lacks(ClusterFeature::Reclaim) {
            let version = catalog.version().to_string();
            let hint = "finish the upgrade with `covey upgrade finalize`";
            return Err(wrong_state("cluster version", &version, "too old to reclaim space", hint).into());
        }
        let mut dropped: Vec<Dropped> = Vec::new();
        if !request.keep_dropped {
            let views = catalog.views.iter().map(|(name, view)| Dropped {
                view: name.clone(),
                features: catalog.dropped(view).names(view),
            });
            dropped.extend(views.filter(|it| !it.features.is_empty()));
        }
        let nodes = catalog
            .nodes
            .values()
            .filter(|node| node.state != NodeState::Removed);
        if request.dry_run {
            let reports = Reports::gather(context, caller, &catalog, REPORT_TIMEOUT).await;
            let estimate = |node| reports.machine(node).map(|it| it.reclaimable_bytes);
            let nodes = nodes.map(|it| {
                freed(
                    it.id,
                    estimate(it.id).ok_or_else(|| Failure::unavailable("the node")),
                )
            });
            return Ok(v1::ReclaimReply {
                nodes: nodes.collect(),
                dropped,
            });
        }
        let mut index = catalog.index;
        for Dropped { view, .. } in &dropped {
            let command = Command::Lifecycle(LifecycleCommand::ClearDropped(view.clone()));
            index = context
                .groups
                .propose_unique(caller, GroupId::CONTROL, command)
                .await?
                .position
                .index;
        }
        let is_done = |catalog: &ControlState| catalog.index >= index && !is_deleting(catalog);
        context.control.wait_for(is_done, caller.deadline).await?;
        let nodes =
            join_all(nodes.map(async |it| freed(it.id, reclaim_on(context, caller, it.id).await))).await;
        Ok(v1::ReclaimReply { dropped, nodes })
    })
}

/// Whether rows of deleted views, replaced rows or cleared features remain.
fn is_deleting(catalog: &ControlState) -> bool {
    let mut views = catalog.views.values().chain(&catalog.deleted_views);
    let mut cleared = catalog
        .views
        .values()
        .filter(|view| view.cleared_in() == Some(view.schema_version));
    views.any(|view| !view.loads.retired.is_empty())
        || cleared.any(|view| view.phase != Phase::Active || view.backfill().is_some())
}

async fn reclaim_on(context: &Context, caller: &Caller, node: NodeId) -> Result<u64, Failure> {
    if node == context.groups.node() {
        return reclaim_local(context).await;
    }
    let reply = context
        .peers
        .node_peer(node)?
        .reclaim(caller.request(node_v1::ReclaimRequest {}))
        .await;
    Ok(reply
        .map_err(|status| Failure::from_peer(node, status))?
        .into_inner()
        .freed_bytes)
}

fn freed(node: NodeId, bytes: Result<u64, Failure>) -> Freed {
    Freed {
        node: node.to_string(),
        problem: bytes.as_ref().err().map(|it| chain(it)).unwrap_or_default(),
        bytes: bytes.unwrap_or(0),
    }
}
