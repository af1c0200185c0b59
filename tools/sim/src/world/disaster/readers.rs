//! Clients that read every group through the fenced nodes, and remember each read that one of them serves as current.

use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

use covey_cluster::{Consistency, Host};
use covey_state::{GroupId, NodeId};
use tokio::time::{Instant, sleep_until};

use crate::node::Node;

/// How long a read may take, and how often each client sends one.
const READ_INTERVAL: Duration = Duration::from_millis(250);
const CONSISTENCIES: [Consistency; 4] = [
    Consistency::Linearizable,
    Consistency::Bounded(Duration::from_secs(1)),
    Consistency::AtLeast(1),
    Consistency::Local,
];

/// The reads on nodes that were started after they were fenced. Only fenced nodes can confirm their replicas, so any bound on the
/// staleness is wrong.
pub(super) struct FencedReaders {
    served: (Sender<String>, Receiver<String>),
}

impl FencedReaders {
    pub(super) fn new() -> Self {
        Self {
            served: mpsc::channel(),
        }
    }

    /// Starts a client for each replica of a node and each consistency level.
    pub(super) fn start(&self, node: &Node) {
        let Some((host, runtime)) = node.host() else {
            return;
        };
        for group in host.group_ids() {
            for consistency in CONSISTENCIES {
                let served = self.served.0.clone();
                runtime.spawn(read(host.clone(), node.id, group, consistency, served));
            }
        }
    }

    /// The first read that was served with a known staleness.
    pub(super) fn first_served(&self) -> Option<String> {
        self.served.1.try_recv().ok()
    }
}

async fn read(host: Host, node: NodeId, group: GroupId, consistency: Consistency, served: Sender<String>) {
    loop {
        let deadline = Instant::now() + READ_INTERVAL;
        if let Ok(point) = host.read(group, consistency, deadline).await
            && point.staleness != Duration::MAX
        {
            // An error means that the run has ended.
            let _ = served.send(format!("{node} serves {consistency:?} at {point:?}"));
            return;
        }
        // sleep: this is simulated time, which passes quickly.
        sleep_until(deadline).await;
    }
}
