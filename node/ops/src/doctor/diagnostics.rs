//! Node diagnostics for `covey debug bundle`. They contain no secrets or user data.

use covey_proto::node::v1 as node_v1;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::recent_log;
use covey_state::NodeId;
use covey_state::id::ParseIdError;

/// This node's diagnostics.
pub fn local_diagnostics(context: &Context) -> Result<v1::Evidence, Failure> {
    Ok(v1::Evidence {
        node: context.groups.node().to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        config: context.config.to_string(),
        metrics: context.metrics.text()?,
        log: recent_log::lines(),
    })
}

/// The diagnostics of the node with this id.
pub async fn node_diagnostics(
    context: &Context,
    caller: &Caller,
    node: &str,
) -> Result<v1::Evidence, Failure> {
    let id: NodeId = node
        .parse()
        .map_err(|error: ParseIdError| Failure::invalid("node", error.to_string()))?;
    if !context.control.current().nodes.contains_key(&id) {
        return Err(Failure::not_found("node", node));
    }
    if id == context.groups.node() {
        return local_diagnostics(context);
    }
    let mut peer = context.peers.node_peer(id)?;
    let response = peer.tell_evidence(caller.request(node_v1::TellEvidenceRequest {}));
    let response = response.await.map_err(|status| Failure::from_peer(id, status))?;
    Ok(response.into_inner())
}
