//! Selects the replica that serves a read: the local one if eligible, otherwise the nearest.
//!
//! The order is: same zone, same region, and then the shortest response time. The leader comes first only for reads that have to
//! involve it anyway.

use std::collections::BTreeSet;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_state::topology::{Node, NodeState};
use covey_state::{GroupId, NodeId};
use tokio::time::Instant;

use super::GroupClient;

impl GroupClient {
    /// Whether the local replica may serve a read with this consistency. A replica that is still being initialized does not know
    /// its lag, so it does not serve reads with local consistency.
    pub async fn serves(&self, group: GroupId, consistency: Consistency) -> bool {
        if !self.hosts(group) {
            return false;
        }
        match consistency {
            Consistency::Linearizable | Consistency::AtLeast(_) | Consistency::Bounded(_) => true,
            Consistency::Local => {
                let here = self.parts.host.read(group, consistency, Instant::now()).await;
                here.is_ok()
            }
        }
    }

    /// The other nodes with a replica of the group, in the order in which a read with this consistency should try them.
    pub fn nearest(&self, group: GroupId, consistency: Consistency) -> Vec<NodeId> {
        let catalog = self.parts.control.current();
        let placed = catalog.placements.get(&group);
        let mut holders: BTreeSet<NodeId> = placed.into_iter().flat_map(|placed| placed.members()).collect();
        // During a move the current voters still have the data, and the planned ones may not have it yet.
        holders.extend(self.members(group));
        let here = catalog.nodes.get(&self.parts.node);
        let leader = match consistency {
            Consistency::Linearizable => placed.and_then(|placed| placed.preferred_leader),
            Consistency::AtLeast(_) | Consistency::Bounded(_) | Consistency::Local => None,
        };
        let mut ranked: Vec<(Rank, NodeId)> = holders
            .into_iter()
            .filter(|node| *node != self.parts.node)
            .map(|node| {
                let known = catalog.nodes.get(&node);
                let round_trip = self.parts.peers.round_trip(node);
                (Rank::of(here, known, (leader == Some(node), round_trip)), node)
            })
            .collect();
        ranked.sort();
        ranked.into_iter().map(|(_, node)| node).collect()
    }
}

/// The rank of a node; smaller ranks are tried first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    does_not_lead: bool,
    leaves: bool,
    other_region: bool,
    other_zone: bool,
    round_trip: Duration,
}

impl Rank {
    /// The rank of a node from the point of view of `here`, given whether it leads the group, and its response time.
    fn of(here: Option<&Node>, node: Option<&Node>, (leads, round_trip): (bool, Duration)) -> Self {
        let same = |part: fn(&Node) -> &str| {
            here.zip(node)
                .is_some_and(|(here, node)| part(here) == part(node))
        };
        let same_region = same(|node| &node.region);
        Self {
            does_not_lead: !leads,
            leaves: node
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
    fn the_same_zone_comes_before_the_same_region_and_that_before_the_quickest_of_the_others() {
        let here = node("eu", "a");
        let rank = |region, zone, millis| {
            Rank::of(
                Some(&here),
                Some(&node(region, zone)),
                (false, Duration::from_millis(millis)),
            )
        };
        let ordered = [
            rank("eu", "a", 90),
            rank("eu", "b", 1),
            rank("us", "a", 40),
            rank("ap", "a", 120),
        ];
        assert!(ordered.is_sorted_by(|one, two| one < two), "{ordered:?}");
        let leader = Rank::of(
            Some(&here),
            Some(&node("ap", "a")),
            (true, Duration::from_millis(120)),
        );
        assert!(leader < ordered[0]);
    }
}
