//! Waits for a catalog change to propagate, so that the caller can send its next request to any node.
//!
//! Invariant: every responsive node has the change. An unresponsive node delays the caller only briefly.

use std::sync::Arc;
use std::time::Duration;

use covey_proto::node::v1 as node_v1;
use covey_state::topology::NodeState;
use covey_state::{Command, GroupId, NodeId};
use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, timeout_at};

use crate::caller::Caller;
use crate::context::Context;
use crate::control::ControlState;
use crate::error::{Failure, chain};

/// The timeout for a peer's response.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Proposes a command to the control group, and waits until every responsive node has applied it.
pub fn commit<'a>(
    context: &'a Context,
    caller: &'a Caller,
    command: Command,
) -> BoxFuture<'a, Result<(), Failure>> {
    Box::pin(async move {
        let proposal = context.groups.propose_unique(caller, GroupId::CONTROL, command);
        let index = proposal.await?.position.index;
        let is_applied = |catalog: &ControlState| catalog.index >= index;
        wait_for_propagation(context, caller, is_applied).await.map(drop)
    })
}

/// Waits until this node's copy of the catalog satisfies `applied`, and every responsive peer has reached the same index.
pub async fn wait_for_propagation(
    context: &Context,
    caller: &Caller,
    applied: impl FnMut(&ControlState) -> bool,
) -> Result<Arc<ControlState>, Failure> {
    let snapshot = context.control.wait_for(applied, caller.deadline).await?;
    wait_for_peers(context, caller, &snapshot).await;
    Ok(snapshot)
}

/// Waits until every responsive peer has reached the index of `snapshot`.
fn wait_for_peers<'a>(
    context: &'a Context,
    caller: &'a Caller,
    snapshot: &'a ControlState,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let local = context.groups.node();
        let others = snapshot
            .nodes
            .values()
            .filter(|node| node.state != NodeState::Removed && node.id != local);
        let peer_caller =
            Caller::internal("catalog").with_deadline(caller.deadline.min(Instant::now() + PEER_TIMEOUT));
        join_all(others.map(|node| wait_for_node(context, &peer_caller, node.id, snapshot.index))).await;
    })
}

/// Returns when the node has applied this entry of the control group's log, or after the time limit.
async fn wait_for_node(context: &Context, caller: &Caller, node: NodeId, index: u64) {
    let call = async {
        let request = caller.request(node_v1::AwaitCatalogRequest { index });
        let reply = context.peers.node_peer(node)?.await_catalog(request).await;
        reply.map_err(|status| Failure::from_peer(node, status))
    };
    match timeout_at(caller.deadline, call).await {
        Ok(Ok(_)) => {}
        Ok(Err(error)) => {
            tracing::debug!(%node, error = chain(&error), "failed to confirm that a node has the catalog change")
        }
        Err(_) => tracing::debug!(%node, "node has not applied the catalog change yet"),
    }
}
