//! Nodes compare clocks and exchange disk status. A node transfers leadership if its clock may be wrong, or if its disk is full
//! while others have free space.

use std::time::Duration;

use covey_proto::node::v1 as node_v1;
use covey_runtime::caller::Caller;
use covey_state::topology::NodeState;
use covey_state::{NodeId, Timestamp};
use futures::future::join_all;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::Membership;

/// How often peer clocks are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long a node may take to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for transferring leadership; remaining groups are retried on the next pass.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

impl Membership {
    /// Periodically compares this node's clock with those of its peers.
    pub(super) async fn monitor_clocks(self) {
        let mut changes = self.context.control.changes();
        // There are no peers to poll until the catalog has the cluster.
        if changes
            .wait_for(|catalog| catalog.cluster.is_some())
            .await
            .is_err()
        {
            return;
        }
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut was_skewed = false;
        loop {
            ticks.tick().await;
            self.poll_clocks().await;
            let clock = &self.context.clock;
            clock.mark_compared();
            let skew = clock.assessment();
            let skewed = skew.is_suspect();
            self.context.metrics.clocks.update(&clock.offsets(), skewed);
            let (ahead_micros, differing, heard) = (skew.ahead_micros, skew.differing, skew.peers);
            match (was_skewed, skewed) {
                (false, true) => {
                    tracing::error!(
                        ahead_micros,
                        differing,
                        heard,
                        "the clocks of other nodes differ from this node's; rejecting writes until they agree"
                    );
                }
                (true, false) => {
                    tracing::info!(ahead_micros, "this node's clock agrees with the others again")
                }
                (false, false) | (true, true) => {}
            }
            was_skewed = skewed;
            let disks = &self.context.disks;
            if skewed || (disks.local().1 && disks.any_peer_has_space()) {
                self.members.hand_over(TRANSFER_TIMEOUT).await;
            }
        }
    }

    async fn poll_clocks(&self) {
        let catalog = self.context.control.current();
        let local_id = self.context.groups.node();
        let others = catalog.nodes.values();
        let others = others.filter(|node| node.state != NodeState::Removed && node.id != local_id);
        let polls = others.map(|node| {
            // Just after a start, the node's address may not be known yet. `keep_addresses` logs an address that is not usable.
            let known = self.context.peers.update_from_catalog(node).is_ok();
            async move {
                if known {
                    self.poll_clock(node.id).await;
                }
            }
        });
        join_all(polls).await;
    }

    /// Polls one node's clock. Skips the node if it does not respond.
    async fn poll_clock(&self, node: NodeId) {
        let Ok(mut peer) = self.context.peers.node_peer(node) else {
            return;
        };
        let caller = Caller::internal("clocks").with_deadline(Instant::now() + REQUEST_TIMEOUT);
        let request = caller.request(node_v1::TellTimeRequest {});
        let sent_at = Instant::now();
        if let Ok(Ok(reply)) = timeout(REQUEST_TIMEOUT, peer.tell_time(request)).await {
            let reply = reply.into_inner();
            let peer_time = Timestamp::from_micros(reply.micros);
            self.context.clock.record_sample(node, peer_time, sent_at);
            self.context.disks.record_peer(node, reply.disk_full);
        }
    }
}
