//! A network without delays or faults that counts the gRPC messages between hosts.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use covey_cluster::{Carrier, Peer, PeerServer, Reply};
use covey_state::NodeId;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http_body_util::BodyExt as _;
use parking_lot::{Mutex, MutexGuard};
use tonic::body::Body;
use tonic::codegen::{Service as _, http};

/// Length of the gRPC message prefix: a compression flag and the message length.
const PREFIX_BYTES: usize = 5;

/// The network. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Meter(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    servers: BTreeMap<NodeId, PeerServer>,
    messages: u64,
    bytes: u64,
}

impl Meter {
    /// Accepts calls to a node from now on.
    pub(super) fn open(&self, node: NodeId, server: PeerServer) {
        self.lock().servers.insert(node, server);
    }

    /// Releases the hosts, which refer to the network in turn.
    pub(super) fn close(&self) {
        let servers = std::mem::take(&mut self.lock().servers);
        drop(servers);
    }

    /// The messages and bytes since the previous call.
    pub(super) fn take(&self) -> (u64, u64) {
        let mut state = self.lock();
        (
            std::mem::take(&mut state.messages),
            std::mem::take(&mut state.bytes),
        )
    }

    fn metered(&self, body: Body) -> Body {
        let meter = self.clone();
        Body::new(body.map_frame(move |frame| {
            if let Some(data) = frame.data_ref() {
                meter.count(data);
            }
            frame
        }))
    }

    /// Counts a chunk of a body. The sender never splits a message across chunks.
    fn count(&self, data: &Bytes) {
        let mut state = self.lock();
        let mut rest = &data[..];
        state.bytes += data.len() as u64;
        while let Some(mut length) = rest.get(1..PREFIX_BYTES) {
            state.messages += 1;
            rest = rest
                .get(PREFIX_BYTES + length.get_u32() as usize..)
                .unwrap_or_default();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl fmt::Debug for Meter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Meter").finish_non_exhaustive()
    }
}

impl Carrier for Meter {
    fn carry(&self, to: &Peer, call: http::Request<Body>) -> BoxFuture<'static, Reply> {
        let server = self.lock().servers.get(&to.node).cloned();
        let meter = self.clone();
        let call = call.map(|body| self.metered(body));
        async move {
            let Some(mut server) = server else {
                return Err("the connection was refused".into());
            };
            let Ok(response) = server.call(call).await;
            Ok(response.map(|body| meter.metered(body)))
        }
        .boxed()
    }
}
