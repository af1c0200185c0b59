//! Runs a task on another node, for calls that bypass the hosts. As on TCP, it arrives once or the connection breaks.

use std::future::Future;

use covey_state::NodeId;
use tokio::sync::oneshot;

use super::{Delivery, KEEP_ALIVE_MS, Network};

impl Network {
    /// Runs `work` on another node and returns its result, or `None` if the connection breaks or the node is down.
    pub(crate) async fn run_remote<T: Send + 'static>(
        &self,
        from: NodeId,
        to: NodeId,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (reply_tx, reply_rx) = oneshot::channel();
        let network = self.clone();
        let on_arrival = move || {
            let runtime = network
                .lock()
                .listeners
                .get(&to)
                .map(|listener| listener.runtime.clone());
            let Some(runtime) = runtime else { return };
            runtime.spawn(async move {
                let value = work.await;
                // An error means that the caller has given up.
                network.send_task((to, from), Box::new(move || drop(reply_tx.send(value))));
            });
        };
        self.send_task((from, to), Box::new(on_arrival));
        reply_rx.await.ok()
    }

    fn send_task(&self, link: (NodeId, NodeId), task: Box<dyn FnOnce() + Send>) {
        let mut state = self.lock();
        state.sent += 1;
        let delivery = Delivery::Task(task);
        if state.blocked_links.contains(&link) {
            state.lost += 1;
            state.schedule(KEEP_ALIVE_MS, Delivery::Lost(Box::new(delivery)));
            return;
        }
        let (min, max) = state.conditions.delay_ms;
        let delay_ms = state.rng.gen_range(min, max);
        state.schedule(delay_ms, delivery);
    }
}
