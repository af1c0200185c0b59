//! Computes the placement of replicas from the eligible nodes and the current placement. Pure.
//!
//! Required properties, in this order: replicas run only on eligible nodes; the numbers of replicas on two nodes differ by at
//! most one; existing replicas stay where they are; new replicas go to the nodes with the least [`PlacementCost`].

use std::collections::BTreeMap;

use covey_state::NodeId;

/// The nodes that can run replicas.
pub(crate) type Eligible = BTreeMap<NodeId, PlacementCost>;

/// The costs of placing another replica on a node, most significant first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct PlacementCost {
    /// The node is near its memory limit.
    pub(crate) is_low_on_memory: bool,
    /// The node hosts groups, unlike a serve-only node.
    pub(crate) holds_data: bool,
    /// Requests that are queued or running on its replicas.
    pub(crate) in_flight: u64,
    /// Its replicas of other deployments.
    pub(crate) replicas: usize,
}

/// The placement of a deployment with this number of replicas: one entry for each replica, in ascending order. Empty if no node
/// is eligible.
pub(crate) fn place(replicas: usize, eligible: &Eligible, current: &[NodeId]) -> Vec<NodeId> {
    if eligible.is_empty() || replicas == 0 {
        return Vec::new();
    }
    let per_node_max = replicas.div_ceil(eligible.len());
    let full = replicas - (per_node_max - 1) * eligible.len();
    let mut counts: BTreeMap<NodeId, usize> = eligible.keys().map(|node| (*node, 0)).collect();
    let mut nodes_at_max = 0;
    for node in current {
        let Some(count) = counts.get_mut(node) else {
            continue;
        };
        // Only a limited number of nodes may have one replica more than the others.
        if *count + 1 < per_node_max || (*count + 1 == per_node_max && nodes_at_max < full) {
            *count += 1;
            nodes_at_max += usize::from(*count == per_node_max);
        }
    }
    for _ in counts.values().sum::<usize>()..replicas {
        let fewest = counts
            .iter()
            .min_by_key(|(node, count)| (**count, eligible[*node], **node));
        let node = *fewest.expect("there is an eligible node").0;
        *counts.entry(node).or_default() += 1;
    }
    counts
        .into_iter()
        .flat_map(|(node, count)| std::iter::repeat_n(node, count))
        .collect()
}

/// Whether two placements are equal, regardless of the order of their entries.
pub(crate) fn is_same(left: &[NodeId], right: &[NodeId]) -> bool {
    let sorted = |nodes: &[NodeId]| {
        let mut nodes = nodes.to_vec();
        nodes.sort_unstable();
        nodes
    };
    sorted(left) == sorted(right)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId::new).collect()
    }

    fn eligible(ids: &[u64]) -> Eligible {
        nodes(ids)
            .into_iter()
            .map(|node| (node, PlacementCost::default()))
            .collect()
    }

    #[test]
    fn replicas_are_spread_evenly() {
        assert_eq!(place(3, &eligible(&[1, 2, 3]), &[]), nodes(&[1, 2, 3]));
        assert_eq!(place(5, &eligible(&[1, 2, 3]), &[]), nodes(&[1, 1, 2, 2, 3]));
    }

    #[test]
    fn replicas_stay_when_an_unneeded_node_joins() {
        assert_eq!(place(2, &eligible(&[1, 2, 3]), &nodes(&[2, 3])), nodes(&[2, 3]));
    }

    #[test]
    fn only_replicas_of_a_lost_node_move() {
        assert_eq!(place(2, &eligible(&[2, 3]), &nodes(&[1, 3])), nodes(&[2, 3]));
        assert_eq!(
            place(3, &eligible(&[2, 3]), &nodes(&[1, 2, 3])),
            nodes(&[2, 2, 3])
        );
    }

    #[test]
    fn overloaded_node_sheds_excess_replicas() {
        assert_eq!(
            place(3, &eligible(&[1, 2, 3]), &nodes(&[1, 1, 2])),
            nodes(&[1, 2, 3])
        );
        assert_eq!(
            place(4, &eligible(&[1, 2]), &nodes(&[1, 1, 1, 1])),
            nodes(&[1, 1, 2, 2])
        );
        assert_eq!(
            place(4, &eligible(&[1, 2, 3]), &nodes(&[1, 1, 2, 2])),
            nodes(&[1, 1, 2, 3])
        );
    }

    #[test]
    fn new_replicas_prefer_free_memory_then_low_load_then_few_replicas() {
        let cost = |(is_low_on_memory, in_flight, replicas)| PlacementCost {
            is_low_on_memory,
            holds_data: true,
            in_flight,
            replicas,
        };
        let costs = [(true, 0, 0), (false, 9, 1), (false, 0, 4), (false, 0, 2)].map(cost);
        let busy: Eligible = nodes(&[1, 2, 3, 4]).into_iter().zip(costs).collect();
        assert_eq!(place(1, &busy, &[]), nodes(&[4]));
        assert_eq!(place(2, &busy, &[]), nodes(&[3, 4]));
        assert_eq!(place(3, &busy, &[]), nodes(&[2, 3, 4]));
    }

    #[test]
    fn placing_again_changes_nothing() {
        for replicas in 1..9 {
            let first = place(replicas, &eligible(&[1, 2, 3, 4]), &nodes(&[4, 4, 2]));
            assert_eq!(first.len(), replicas);
            assert_eq!(place(replicas, &eligible(&[1, 2, 3, 4]), &first), first);
        }
    }

    #[test]
    fn without_a_node_there_is_no_placement() {
        assert_eq!(place(2, &Eligible::new(), &nodes(&[1])), []);
    }
}
