//! Runs a task on another node, for calls that bypass the hosts. As on TCP, it arrives once or the connection breaks.

use std::future::Future;

use covey_state::NodeId;
use tokio::sync::oneshot;

use super::{KEEP_ALIVE_MS, Network, Parcel};

impl Network {
    /// Runs `work` on another node and returns its result, or `None` if the connection breaks or the node is down.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        (from, to): (NodeId, NodeId),
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        let network = self.clone();
        let there = move || {
            let runtime = network.lock().doors.get(&to).map(|door| door.runtime.clone());
            let Some(runtime) = runtime else { return };
            runtime.spawn(async move {
                let value = work.await;
                // An error means that the caller has given up.
                network.send_errand((to, from), Box::new(move || drop(answer.send(value))));
            });
        };
        self.send_errand((from, to), Box::new(there));
        answered.await.ok()
    }

    fn send_errand(&self, way: (NodeId, NodeId), errand: Box<dyn FnOnce() + Send>) {
        let mut state = self.lock();
        state.sent += 1;
        let parcel = Parcel::Errand(errand);
        if state.cuts.contains(&way) {
            state.lost += 1;
            state.schedule(KEEP_ALIVE_MS, Parcel::Lost(Box::new(parcel)));
            return;
        }
        let (min, max) = state.weather.delay_ms;
        let delay_ms = state.chance.within(min, max);
        state.schedule(delay_ms, parcel);
    }
}
