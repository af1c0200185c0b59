//! The finding about a diagnosis that is based on local state. Pure.

use covey_proto::v1::{Finding, Severity};
use covey_state::NodeId;

use super::finding;

/// `is_isolated` is whether the other nodes have a quorum without `node`.
pub(super) fn examine(node: NodeId, is_isolated: bool) -> Finding {
    let next = if is_isolated {
        "check its network, and use another node, because the others have a quorum"
    } else {
        "restart or reconnect the unreachable nodes; only if they are permanently lost: `covey recover groups --help`"
    };
    let what = format!("{node} cannot reach a quorum, so these findings are based on its local state");
    finding(Severity::Critical, ("quorum", "cluster"), what, next)
}
