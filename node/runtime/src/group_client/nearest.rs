//! Selects the replica that serves a read: the local one if eligible, otherwise the nearest.
//!
//! The order is: same zone, same region, and then the shortest response time. The leader comes first only for reads that have to
//! involve it anyway. The placement names the planned replicas. While none of them has the data, the leader serves.

use std::collections::BTreeSet;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_state::topology::{Node, NodeState};
use covey_state::{GroupId, NodeId};

use super::GroupClient;
use crate::caller::Caller;
use crate::error::Failure;

impl GroupClient {
    /// Whether the local replica may serve a read with this consistency. A replica that is still being initialized does not know
    /// its lag, so it does not serve reads with local consistency.
    pub fn serves(&self, group: GroupId, consistency: Consistency) -> bool {
        // A leader that is leaving may have the only copy.
        let is_current = self.hosts(group) || self.parts.host.leads(group);
        is_current && (consistency != Consistency::Local || self.parts.host.is_initialized(group))
    }

    /// Calls these nodes in order until one succeeds. If one has no replica yet, or none is known, the group's leader is the last.
    pub async fn call_replicas<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        caller: &Caller,
        group: GroupId,
        nodes: Vec<NodeId>,
        call: impl Fn(NodeId) -> F,
    ) -> Result<T, Failure> {
        let unavailable = Failure::unavailable(format!("group {group}"));
        self.call_replicas_after(caller, group, unavailable, nodes, call)
            .await
    }

    /// Like [`Self::call_replicas`], after this node has failed with `error`.
    pub async fn call_replicas_after<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        caller: &Caller,
        group: GroupId,
        mut error: Failure,
        nodes: Vec<NodeId>,
        call: impl Fn(NodeId) -> F,
    ) -> Result<T, Failure> {
        let mut may_be_moving = nodes.is_empty();
        for node in &nodes {
            match call(*node).await {
                Ok(response) => return Ok(response),
                Err(failure) => {
                    may_be_moving |= failure.is_unavailable_at_peer();
                    // Another node's outage must not hide that the request is wrong.
                    if error.is_transient() || !failure.is_transient() {
                        error = failure;
                    }
                }
            }
        }
        if may_be_moving
            && let Some(leader) = self.parts.host.find_leader(group, caller.deadline).await
            && leader != self.parts.node
        {
            return call(leader).await;
        }
        Err(error)
    }

    /// The other nodes with a replica of the group, in the order in which a read with this consistency should try them.
    pub fn nearest(&self, group: GroupId, consistency: Consistency) -> Vec<NodeId> {
        let catalog = self.parts.control.current();
        // Until a split is published, the child has its parent's members.
        let placement = catalog.placements.get(&group).or_else(|| {
            let (parent, _) = catalog.slots.pending.iter().find(|(_, child)| **child == group)?;
            catalog.placements.get(parent)
        });
        let mut replicas: BTreeSet<NodeId> = placement
            .into_iter()
            .flat_map(|placement| placement.members())
            .collect();
        // During a move the current voters still have the data, and the planned ones may not have it yet.
        replicas.extend(self.members(group));
        let local = catalog.nodes.get(&self.parts.node);
        let leader = match consistency {
            Consistency::Linearizable => placement.and_then(|placement| placement.preferred_leader),
            Consistency::AtLeast(_) | Consistency::Bounded(_) | Consistency::Local => None,
        };
        let mut ranked: Vec<(Rank, NodeId)> = replicas
            .into_iter()
            .filter(|node| *node != self.parts.node)
            .map(|node| {
                let peer = catalog.nodes.get(&node);
                let round_trip = self.parts.peers.round_trip(node);
                (Rank::new(local, peer, leader == Some(node), round_trip), node)
            })
            .collect();
        ranked.sort();
        ranked.into_iter().map(|(_, node)| node).collect()
    }
}

/// The rank of a node; smaller ranks are tried first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_not_leader: bool,
    is_leaving: bool,
    other_region: bool,
    other_zone: bool,
    round_trip: Duration,
}

impl Rank {
    /// The rank of a node from the point of view of `local`, given whether it leads the group, and its response time.
    fn new(local: Option<&Node>, node: Option<&Node>, leads: bool, round_trip: Duration) -> Self {
        let same = |part: fn(&Node) -> &str| {
            local
                .zip(node)
                .is_some_and(|(local, node)| part(local) == part(node))
        };
        let same_region = same(|node| &node.region);
        Self {
            is_not_leader: !leads,
            is_leaving: node
                .is_none_or(|node| matches!(node.state, NodeState::Decommissioning | NodeState::Removed)),
            other_region: !same_region,
            other_zone: !(same_region && same(|node| &node.zone)),
            // Within a region the differences in response time are noise.
            round_trip: if same_region { Duration::ZERO } else { round_trip },
        }
    }
}

#[cfg(test)]
mod tests {
    use covey_state::Timestamp;

    use super::*;

    fn node(region: &str, zone: &str) -> Node {
        Node {
            id: NodeId::new(1),
            peer_addr: String::new(),
            api_addr: String::new(),
            region: region.to_owned(),
            zone: zone.to_owned(),
            binary: String::new(),
            state: NodeState::Active,
            joined_at: Timestamp::default(),
            certificate: None,
            serves_only: false,
        }
    }

    #[test]
    fn replicas_are_ranked_by_zone_then_region_then_latency() {
        let local = node("eu", "a");
        let rank = |region, zone, millis| {
            Rank::new(
                Some(&local),
                Some(&node(region, zone)),
                false,
                Duration::from_millis(millis),
            )
        };
        let ordered = [
            rank("eu", "a", 90),
            rank("eu", "b", 1),
            rank("us", "a", 40),
            rank("ap", "a", 120),
        ];
        assert!(ordered.is_sorted_by(|one, two| one < two), "{ordered:?}");
        let leader = Rank::new(
            Some(&local),
            Some(&node("ap", "a")),
            true,
            Duration::from_millis(120),
        );
        assert!(leader < ordered[0]);
    }
}
