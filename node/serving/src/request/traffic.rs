//! Tracks requests to other nodes: in-flight counts, reported queue depths, and which nodes recently failed to respond.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_proto::retry::RetryBudget;
use covey_state::NodeId;
use parking_lot::{Mutex, MutexGuard};
use rand::seq::SliceRandom as _;
use tokio::time::Instant;

/// For this long, a node that did not respond is used only if there is no other.
const FAILURE_PENALTY: Duration = Duration::from_secs(2);
/// How long a reported queue depth is valid. The next request to that node refreshes it.
const QUEUE_DEPTH_TTL: Duration = Duration::from_millis(500);
/// The metadata key in a peer reply that holds the deployment's local queue depth.
pub(crate) const QUEUE_DEPTH_KEY: &str = "covey-queue";

/// The requests to each other node.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    nodes: Mutex<BTreeMap<NodeId, PeerLoad>>,
    /// Limits the attempts on further nodes after one has shed a request.
    pub(crate) retry_budget: RetryBudget,
}

#[derive(Debug, Default)]
struct PeerLoad {
    in_flight: u32,
    avoided_until: Option<Instant>,
    /// The queue depth and time of the last reply, by deployment.
    queues: BTreeMap<String, (u32, Instant)>,
}

/// The node selected for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SelectedNode {
    pub(crate) node: NodeId,
    /// The estimated number of requests ahead of the next one; `None` if the node recently failed to respond.
    pub(crate) load: Option<u32>,
}

impl PeerLoad {
    fn load(&self, deployment: &str, now: Instant) -> Option<u32> {
        let reported = self
            .queues
            .get(deployment)
            .filter(|(_, at)| now < *at + QUEUE_DEPTH_TTL);
        let is_healthy = self.avoided_until.is_none_or(|until| until <= now);
        is_healthy.then(|| self.in_flight.max(reported.map_or(0, |(waiting, _)| *waiting)))
    }
}

/// A request in flight; dropping the value removes it from the count.
pub(crate) struct InFlight<'a> {
    traffic: &'a Traffic,
    node: NodeId,
}

impl Traffic {
    /// Selects a node: of two random candidates, the one with less load. Nodes that failed recently come last.
    pub(crate) fn choose(&self, deployment: &str, candidates: &[NodeId]) -> Option<SelectedNode> {
        let now = Instant::now();
        let nodes = self.lock();
        let chosen = |node: &NodeId| SelectedNode {
            node: *node,
            load: nodes.get(node).map_or(Some(0), |peer| peer.load(deployment, now)),
        };
        let mut pool: Vec<SelectedNode> = candidates.iter().map(chosen).collect();
        if pool.iter().any(|chosen| chosen.load.is_some()) {
            pool.retain(|chosen| chosen.load.is_some());
        }
        let two = pool.partial_shuffle(&mut rand::thread_rng(), 2).0;
        two.iter().copied().min_by_key(|chosen| chosen.load)
    }

    /// Records the queue depth that a node reported for a deployment.
    pub(crate) fn record_queue_depth(&self, node: NodeId, deployment: &str, waiting: u32) {
        let now = Instant::now();
        let mut nodes = self.lock();
        let queues = &mut nodes.entry(node).or_default().queues;
        queues.retain(|_, (_, at)| now < *at + QUEUE_DEPTH_TTL);
        queues.insert(deployment.to_owned(), (waiting, now));
    }

    /// Records that a node has shed a request. For a while, any other counts as less loaded.
    pub(crate) fn record_overload(&self, node: NodeId, deployment: &str) {
        self.record_queue_depth(node, deployment, u32::MAX);
    }

    /// Counts a request to a node.
    pub(crate) fn begin(&self, node: NodeId) -> InFlight<'_> {
        self.lock().entry(node).or_default().in_flight += 1;
        InFlight { traffic: self, node }
    }

    /// Records that a node did not respond.
    pub(crate) fn record_failure(&self, node: NodeId) {
        self.lock().entry(node).or_default().avoided_until = Some(Instant::now() + FAILURE_PENALTY);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, PeerLoad>> {
        self.nodes.lock()
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if let Some(peer) = self.traffic.lock().get_mut(&self.node) {
            peer.in_flight -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: NodeId = NodeId::new(1);
    const TWO: NodeId = NodeId::new(2);

    fn select(traffic: &Traffic, candidates: &[NodeId]) -> Option<NodeId> {
        traffic.choose("live", candidates).map(|chosen| chosen.node)
    }

    #[test]
    fn failed_node_is_used_only_as_a_last_resort() {
        let traffic = Traffic::default();
        traffic.record_failure(ONE);
        assert!((0..50).all(|_| select(&traffic, &[ONE, TWO]) == Some(TWO)));
        assert_eq!(select(&traffic, &[ONE]), Some(ONE));
        assert_eq!(select(&traffic, &[]), None);
    }

    #[test]
    fn less_busy_of_two_nodes_is_chosen() {
        let traffic = Traffic::default();
        let in_flight: Vec<InFlight<'_>> = (0..5).map(|_| traffic.begin(ONE)).collect();
        assert!((0..50).all(|_| select(&traffic, &[ONE, TWO]) == Some(TWO)));
        drop(in_flight);
        assert_eq!(traffic.lock()[&ONE].in_flight, 0);
    }

    #[test]
    fn reported_queue_depth_is_per_deployment_and_expires() {
        let traffic = Traffic::default();
        traffic.record_queue_depth(ONE, "live", 9);
        let nodes = traffic.lock();
        let peer = &nodes[&ONE];
        let reported_at = nodes[&ONE].queues["live"].1;
        assert_eq!(
            (peer.load("live", reported_at), peer.load("other", reported_at)),
            (Some(9), Some(0))
        );
        assert_eq!(peer.load("live", reported_at + QUEUE_DEPTH_TTL), Some(0));
    }
}
