//! Polls all nodes for reports while this node leads the control group.

use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_state::topology::NodeState;
use covey_state::{GroupId, NodeId};

use super::Membership;
use super::report::Reports;

/// How often all nodes are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long a node may take to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

impl Membership {
    /// Polls all nodes for reports whenever this node leads the control group.
    pub(super) async fn monitor_liveness(self) {
        let task = self.context.periodic("liveness", POLL_INTERVAL);
        task.run(self, |this| Box::pin(this.poll_nodes())).await;
    }

    /// A node that does not respond is an observation, not a failure.
    async fn poll_nodes(&self) -> Result<(), Failure> {
        if !self.context.groups.leads(GroupId::CONTROL) {
            self.context.liveness.reset();
            return Ok(());
        }
        let catalog = self.context.control.current();
        let present = catalog
            .nodes
            .values()
            .filter(|node| node.state != NodeState::Removed);
        let present: Vec<NodeId> = present.map(|node| node.id).collect();
        let reports = Reports::gather(
            &self.context,
            &Caller::internal("liveness"),
            &catalog,
            REQUEST_TIMEOUT,
        )
        .await;
        self.context.liveness.record(&reports.heartbeat_round(), &present);
        Ok(())
    }
}
