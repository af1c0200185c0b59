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
const ASK_EVERY: Duration = Duration::from_secs(2);
/// How long a node may take to respond.
const ASK_LIMIT: Duration = Duration::from_secs(1);
/// The timeout for transferring leadership; remaining groups are retried on the next pass.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(2);

impl Membership {
    /// Periodically compares this node's clock with those of its peers.
    pub(super) async fn keep_clocks_compared(self) {
        let mut copies = self.context.control.changes();
        // There are no peers to poll until the catalog has the cluster.
        if copies.wait_for(|copy| copy.cluster.is_some()).await.is_err() {
            return;
        }
        let mut ticks = interval(ASK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut was_doubted = false;
        loop {
            ticks.tick().await;
            self.ask_for_the_time().await;
            let clock = &self.context.clock;
            clock.compared();
            let judgement = clock.judgement();
            let doubted = judgement.is_doubted();
            self.context.metrics.clocks.show(&clock.offsets(), doubted);
            let (ahead_micros, differing, heard) =
                (judgement.ahead_micros, judgement.differing, judgement.heard);
            match (was_doubted, doubted) {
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
            was_doubted = doubted;
            let disks = &self.context.disks;
            if doubted || (disks.here().1 && disks.others_have_room()) {
                self.members.hand_over(HAND_OVER_LIMIT).await;
            }
        }
    }

    async fn ask_for_the_time(&self) {
        let copy = self.context.control.current();
        let here = self.context.groups.node();
        let others = copy.nodes.values();
        let others = others.filter(|node| node.state != NodeState::Removed && node.id != here);
        let asked = others.map(|node| {
            // Just after a start, the node's address may not be known yet. `keep_addresses` logs an address that is not usable.
            let known = self.context.peers.listed(node).is_ok();
            async move {
                if known {
                    self.ask_one(node.id).await;
                }
            }
        });
        join_all(asked).await;
    }

    /// Polls one node's clock. Skips the node if it does not respond.
    async fn ask_one(&self, node: NodeId) {
        let Ok(mut peer) = self.context.peers.node_peer(node) else {
            return;
        };
        let caller = Caller::internal("clocks").by_deadline(Instant::now() + ASK_LIMIT);
        let request = caller.request(node_v1::TellTimeRequest {});
        let asked = Instant::now();
        if let Ok(Ok(reply)) = timeout(ASK_LIMIT, peer.tell_time(request)).await {
            let reply = reply.into_inner();
            let said = Timestamp::from_micros(reply.micros);
            self.context.clock.heard(node, said, asked);
            self.context.disks.heard(node, reply.disk_full);
        }
    }
}
