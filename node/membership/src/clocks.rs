//! Nodes compare clocks and exchange disk status. A node transfers leadership if its clock may be wrong, or if its disk is full
//! while others have free space.
//!
//! A poll also shows whether this node is fenced, so each round renews its membership lease.
//!
//! Each node polls a bounded number of peers per round, in rotation, so the traffic per node does not grow with the cluster. While
//! a disk is full, it polls all of them, because admitting a write then needs a recent report from each voter.

use std::time::Duration;

use covey_proto::metadata::{DISOWNED, FENCED};
use covey_proto::node::v1 as node_v1;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_state::topology::NodeState;
use covey_state::{GroupId, Key, NodeId, StateReader as _, Timestamp};
use futures::future::join_all;
use tokio::time::{Instant, timeout};

use super::Membership;

/// How often peer clocks are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum peers polled per round.
const PEERS_PER_ROUND: usize = 16;
/// How long a node may take to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for transferring leadership; remaining groups are retried on the next pass.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long after the start of a round this node may acknowledge writes and serve reads.
pub(crate) const MEMBERSHIP_LEASE: Duration = Duration::from_secs(10);

/// The state that one round of polls leaves to the next.
#[derive(Default)]
struct Rounds {
    count: usize,
    was_skewed: bool,
    leased_until: Option<Instant>,
}

impl Membership {
    /// Makes reads and writes wait for the first round, which [`Self::spawn`] starts. A node without a catalog has no peers to poll,
    /// and needs both to get one.
    pub fn require_lease(&self) {
        let groups = &self.context.groups;
        let cluster = groups.statedb().group(GroupId::CONTROL).read().get(&Key::Cluster);
        if matches!(cluster, Ok(Some(_))) {
            groups.host().renew_lease(Instant::now());
        }
    }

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
        let task = self.context.periodic("clocks", POLL_INTERVAL);
        task.run((self, Rounds::default()), |(this, rounds)| {
            Box::pin(this.compare_clocks(rounds))
        })
        .await;
    }

    /// One round. A peer that does not respond is not a failure: the assessment counts the peers that do.
    async fn compare_clocks(&self, rounds: &mut Rounds) -> Result<(), Failure> {
        let polled_at = Instant::now();
        // After a pause, a connection may fail once although its peer is reachable. That poll must not renew the lease.
        if rounds
            .leased_until
            .is_some_and(|until| until <= polled_at + POLL_INTERVAL)
        {
            self.poll_clocks(usize::MAX, 0).await;
        }
        rounds.leased_until = Some(polled_at + MEMBERSHIP_LEASE);
        if !self.context.disks.is_any_full() {
            self.poll_clocks(PEERS_PER_ROUND, rounds.count).await;
        }
        // This includes a full disk that the poll above has just found.
        if self.context.disks.is_any_full() {
            self.poll_clocks(usize::MAX, 0).await;
        }
        rounds.count += 1;
        self.context
            .groups
            .host()
            .renew_lease(polled_at + MEMBERSHIP_LEASE);
        let clock = &self.context.clock;
        clock.mark_compared();
        self.context.groups.mark_peers_polled();
        let skew = clock.assessment();
        let skewed = skew.is_suspect();
        self.context.metrics.clocks.update(&clock.offsets(), skewed);
        let ahead_micros = skew.ahead_micros;
        let differing = skew.differing;
        let heard = skew.peers;
        match (rounds.was_skewed, skewed) {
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
        rounds.was_skewed = skewed;
        let disks = &self.context.disks;
        if skewed || (disks.local().1 && disks.any_peer_has_space()) {
            self.members.hand_over(TRANSFER_TIMEOUT).await;
        }
        Ok(())
    }

    async fn poll_clocks(&self, limit: usize, round: usize) {
        let catalog = self.context.control.current();
        let local_id = self.context.groups.node();
        let others = catalog.nodes.values();
        let others = others.filter(|node| node.state != NodeState::Removed && node.id != local_id);
        let mut others: Vec<_> = others.collect();
        // Each node begins with its successor, which spreads the calls evenly.
        others.sort_by_key(|node| node.id < local_id);
        let polls = rotation(others.len(), limit, round).map(|position| {
            let node = others[position];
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

    /// Polls one node's clock, disk and quorum. Skips the node if it does not respond.
    async fn poll_clock(&self, node: NodeId) {
        let Ok(mut peer) = self.context.peers.node_peer(node) else {
            return;
        };
        let caller = Caller::internal("clocks").with_deadline(Instant::now() + REQUEST_TIMEOUT);
        let request = caller.request(node_v1::TellTimeRequest {});
        let sent_at = Instant::now();
        let groups = &self.context.groups;
        let reply = match timeout(REQUEST_TIMEOUT, peer.tell_time(request)).await {
            Ok(Ok(reply)) => reply.into_inner(),
            Ok(Err(status)) if status.metadata().contains_key(FENCED) => {
                groups.host().revoke_lease();
                return self.expel();
            }
            // While a quorum confirms this node, another cluster has merely reused the peer's address.
            Ok(Err(status)) if status.metadata().contains_key(DISOWNED) && !groups.is_confirmed() => {
                groups.disown(format!(
                    "the peer at {node}'s address rejects it: {}",
                    status.message()
                ));
                return;
            }
            Ok(Err(_)) | Err(_) => return,
        };
        let peer_time = Timestamp::from_micros(reply.micros);
        self.context.clock.record_sample(node, peer_time, sent_at);
        self.context.disks.record_peer(node, reply.disk_full);
        if let Some(micros) = reply.control_staleness_micros {
            groups.record_peer_staleness(Duration::from_micros(micros), sent_at);
        }
        if reply.is_caller_removed {
            self.expel();
        }
    }
}

/// The positions of up to `limit` of the peers to poll in a round.
fn rotation(peers: usize, limit: usize, round: usize) -> impl Iterator<Item = usize> {
    let count = limit.min(peers);
    (0..count).map(move |offset| (round % peers * count + offset) % peers)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn rounds_are_bounded_and_reach_every_peer() {
        for peers in [0, 2, 16, 17, 99] {
            let round = |number| rotation(peers, PEERS_PER_ROUND, number);
            assert_eq!(
                round(5).collect::<BTreeSet<_>>().len(),
                peers.min(PEERS_PER_ROUND)
            );
            let rounds = 5..5 + peers.div_ceil(PEERS_PER_ROUND);
            assert_eq!(rounds.flat_map(round).collect::<BTreeSet<_>>().len(), peers);
        }
    }
}
