//! Purges erased data from a node's files: log entries, superseded state files and chunks of erased files.
//!
//! Each group's clock records its last erasure entry, and each replica's store records how far it has purged. A node that was
//! down, or gains a replica later, therefore catches up automatically.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_proto::node::v1 as node_v1;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::metrics::Maintenance;
use covey_runtime::periodic::NextPass;
use covey_state::machine::clock::GroupClock;
use covey_state::topology::{Node, NodeState};
use covey_state::{GroupId, Key, NodeId, StateReader};
use covey_storage::StateDb;
use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, timeout_at};

use crate::garbage;

/// The longest time until a node's first purge, and until it repeats one that has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);
/// How often a purge that waits for the control group checks whether this node has left it.
const LEFT_INTERVAL: Duration = Duration::from_millis(250);
/// How long one pass may take.
const PASS_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Purges this node's files periodically. All erasures since the last pass share one.
pub fn run_purger(ctx: Context) -> BoxFuture<'static, ()> {
    let period = RETRY_INTERVAL.min(ctx.config.purge_every);
    let task = ctx.periodic("erasure", period).delayed();
    task.run_paced(ctx, |ctx, next| Box::pin(pass(ctx, next)))
}

async fn pass(ctx: &Context, next: &mut NextPass) -> Result<(), Failure> {
    let began = Instant::now();
    let caller = Caller::internal("erasure").restart(began + PASS_TIMEOUT);
    purge_local(ctx, &caller, BTreeMap::new()).await?;
    next.after(ctx.config.purge_every.saturating_sub(began.elapsed()));
    Ok(())
}

/// The report of the nodes, if they purge their files by their schedules.
pub(super) fn deferred(ctx: &Context) -> Vec<v1::CleanedNode> {
    let catalog = ctx.control.current();
    let nodes = catalog
        .nodes
        .values()
        .filter(|node| node.state != NodeState::Removed);
    let report = |node: &Node| v1::CleanedNode {
        node: node.id.to_string(),
        obstacle: "the purge is deferred for up to its `--purge-every`".to_owned(),
    };
    nodes.map(report).collect()
}

/// Purges every node's files, and reports whether each finished.
pub(super) async fn purge_cluster(
    ctx: &Context,
    caller: &Caller,
    positions: &BTreeMap<GroupId, u64>,
) -> Vec<v1::CleanedNode> {
    let catalog = ctx.control.current();
    let nodes = catalog
        .nodes
        .values()
        .filter(|node| node.state != NodeState::Removed);
    let purged = nodes.map(async |node| {
        let call = timeout_at(caller.deadline, purge_node(ctx, caller, node.id, positions));
        let obstacle = match call.await {
            Ok(Ok(())) => String::new(),
            Ok(Err(failure)) => failure.to_string(),
            Err(_) => "it timed out".to_owned(),
        };
        v1::CleanedNode {
            node: node.id.to_string(),
            obstacle,
        }
    });
    join_all(purged).await
}

async fn purge_node(
    ctx: &Context,
    caller: &Caller,
    node: NodeId,
    positions: &BTreeMap<GroupId, u64>,
) -> Result<(), Failure> {
    if node == ctx.groups.node() {
        return purge_local(ctx, caller, positions.clone()).await;
    }
    let positions = positions.iter().map(|(group, index)| v1::LogPosition {
        cluster: 0,
        group: group.get(),
        index: *index,
    });
    let request = caller.request(node_v1::CleanErasedRequest {
        positions: positions.collect(),
    });
    let purged = ctx.peers.node_peer(node)?.clean_erased(request).await;
    purged
        .map(drop)
        .map_err(|status| Failure::from_peer(node, status))
}

/// Purges this node's files once its replicas have reached these positions.
pub fn purge_local<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    positions: BTreeMap<GroupId, u64>,
) -> BoxFuture<'a, Result<(), Failure>> {
    Box::pin(async move {
        for (group, index) in positions {
            if let Some(mut applied) = ctx.groups.applied(group) {
                let wait = applied.wait_for(|applied| *applied >= index);
                // A replica that is closed meanwhile has nothing to clean.
                let wait = async {
                    tokio::select! {
                        _ = wait => {}
                        () = wait_until_left(ctx), if group == GroupId::CONTROL => {}
                    }
                };
                let reached = timeout_at(caller.deadline, wait).await;
                reached.map_err(|_| Failure::DeadlineExceeded {
                    what: format!("waiting for entry {index} of {group}"),
                })?;
            }
        }
        let statedb = ctx.groups.statedb().clone();
        let host = ctx.groups.host();
        let mut result = Ok(());
        for (group, through) in ctx.compute.run(move || pending_groups(&statedb)).await? {
            if ctx.groups.applied(group).is_none() {
                continue;
            }
            match host.compact(group, through, caller.deadline).await {
                Ok(bytes) => {
                    ctx.metrics
                        .maintenance
                        .of(Maintenance::Purge)
                        .add_rewritten(bytes);
                    tracing::info!(%group, through, bytes, "purged erased entities from files");
                }
                // Continue with the other groups.
                Err(error) => result = result.and(Err(error)),
            }
        }
        host.compact_erased(caller.deadline).await?;
        garbage::remove(ctx, caller).await?;
        Ok(result?)
    })
}

/// A decommissioned node keeps its replica of the control group, which receives no more entries.
async fn wait_until_left(ctx: &Context) {
    while !ctx.groups.has_left() {
        // sleep: no single event tells that the node has left.
        tokio::time::sleep(LEFT_INTERVAL).await;
    }
}

/// The groups with unpurged erasures, each with the log index to purge through.
fn pending_groups(statedb: &StateDb) -> Result<Vec<(GroupId, u64)>, Failure> {
    let mut found = Vec::new();
    for group in statedb.groups()? {
        let state = statedb.group(group);
        let clock = state.read().get(&Key::Clock)?;
        let erased = clock
            .and_then(|clock| GroupClock::try_from(clock).ok())
            .map_or(0, |clock| clock.erased);
        if erased > state.compacted_through()? {
            found.push((group, erased));
        }
    }
    Ok(found)
}
