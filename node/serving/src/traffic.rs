//! Tracks requests to other nodes: in-flight counts, reported queue depths, and which nodes recently failed to respond.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use covey_state::NodeId;
use rand::seq::SliceRandom as _;
use tokio::time::Instant;

/// For this long, a node that did not respond is used only if there is no other.
const AVOIDED_FOR: Duration = Duration::from_secs(2);
/// How long a reported queue depth is valid. The next request to that node refreshes it.
const BELIEVED_FOR: Duration = Duration::from_millis(500);
/// The metadata key in a peer reply that holds the deployment's local queue depth.
pub(super) const QUEUE: &str = "covey-queue";

/// The requests to each other node.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    nodes: Mutex<BTreeMap<NodeId, Asked>>,
}

#[derive(Debug, Default)]
struct Asked {
    in_flight: u32,
    avoided_until: Option<Instant>,
    /// The queue depth and time of the last reply, by deployment.
    queues: BTreeMap<String, (u32, Instant)>,
}

/// The node selected for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Chosen {
    pub(super) node: NodeId,
    /// The estimated number of requests ahead of the next one; `None` if the node recently failed to respond.
    pub(super) load: Option<u32>,
}

impl Asked {
    fn load(&self, deployment: &str, now: Instant) -> Option<u32> {
        let told = self
            .queues
            .get(deployment)
            .filter(|(_, at)| now < *at + BELIEVED_FOR);
        let is_well = self.avoided_until.is_none_or(|until| until <= now);
        is_well.then(|| self.in_flight.max(told.map_or(0, |(waiting, _)| *waiting)))
    }
}

/// A request in flight; dropping the value removes it from the count.
pub(super) struct InFlight<'a> {
    traffic: &'a Traffic,
    node: NodeId,
}

impl Traffic {
    /// Selects a node: of two random candidates, the one with less load. Nodes that failed recently come last.
    pub(super) fn choose(&self, deployment: &str, candidates: &[NodeId]) -> Option<Chosen> {
        let (now, nodes) = (Instant::now(), self.lock());
        let chosen = |node: &NodeId| Chosen {
            node: *node,
            load: nodes
                .get(node)
                .map_or(Some(0), |asked| asked.load(deployment, now)),
        };
        let mut pool: Vec<Chosen> = candidates.iter().map(chosen).collect();
        if pool.iter().any(|chosen| chosen.load.is_some()) {
            pool.retain(|chosen| chosen.load.is_some());
        }
        let two = pool.partial_shuffle(&mut rand::thread_rng(), 2).0;
        two.iter().copied().min_by_key(|chosen| chosen.load)
    }

    /// Records the queue depth that a node reported for a deployment.
    pub(super) fn told(&self, node: NodeId, deployment: &str, waiting: u32) {
        let (now, mut nodes) = (Instant::now(), self.lock());
        let queues = &mut nodes.entry(node).or_default().queues;
        queues.retain(|_, (_, at)| now < *at + BELIEVED_FOR);
        queues.insert(deployment.to_owned(), (waiting, now));
    }

    /// Counts a request to a node.
    pub(super) fn begin(&self, node: NodeId) -> InFlight<'_> {
        self.lock().entry(node).or_default().in_flight += 1;
        InFlight { traffic: self, node }
    }

    /// Records that a node did not respond.
    pub(super) fn avoid(&self, node: NodeId) {
        self.lock().entry(node).or_default().avoided_until = Some(Instant::now() + AVOIDED_FOR);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Asked>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if let Some(asked) = self.traffic.lock().get_mut(&self.node) {
            asked.in_flight -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: NodeId = NodeId::new(1);
    const TWO: NodeId = NodeId::new(2);

    fn chosen(traffic: &Traffic, candidates: &[NodeId]) -> Option<NodeId> {
        traffic.choose("live", candidates).map(|chosen| chosen.node)
    }

    #[test]
    fn a_node_that_failed_is_asked_only_when_there_is_no_other() {
        let traffic = Traffic::default();
        traffic.avoid(ONE);
        assert!((0..50).all(|_| chosen(&traffic, &[ONE, TWO]) == Some(TWO)));
        assert_eq!(chosen(&traffic, &[ONE]), Some(ONE));
        assert_eq!(chosen(&traffic, &[]), None);
    }

    #[test]
    fn the_busier_of_two_is_not_asked() {
        let traffic = Traffic::default();
        let on_the_way: Vec<InFlight<'_>> = (0..5).map(|_| traffic.begin(ONE)).collect();
        assert!((0..50).all(|_| chosen(&traffic, &[ONE, TWO]) == Some(TWO)));
        drop(on_the_way);
        assert_eq!(traffic.lock()[&ONE].in_flight, 0);
    }

    #[test]
    fn a_queue_that_others_have_filled_counts_for_its_deployment_and_for_a_while() {
        let traffic = Traffic::default();
        traffic.told(ONE, "live", 9);
        let nodes = traffic.lock();
        let (asked, told) = (&nodes[&ONE], nodes[&ONE].queues["live"].1);
        assert_eq!(
            (asked.load("live", told), asked.load("other", told)),
            (Some(9), Some(0))
        );
        assert_eq!(asked.load("live", told + BELIEVED_FOR), Some(0));
    }
}
