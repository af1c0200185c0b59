//! Transport for peer RPCs: the network, or a simulated replacement.

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::transport::Channel;

use crate::identity::Peer;

/// The peer's response, or a transport error.
pub type Reply = Result<http::Response<Body>, Box<dyn Error + Send + Sync>>;

/// Carries calls between hosts instead of the network. The bodies are gRPC messages; the receiving host handles them with the
/// service of [`crate::Host::peer_service`].
pub trait Carrier: fmt::Debug + Send + Sync + 'static {
    /// Delivers a call to `to` and returns its response. Like a network, it may lose, delay, repeat or reorder messages.
    fn carry(&self, to: &Peer, call: http::Request<Body>) -> BoxFuture<'static, Reply>;
}

/// The connection to one peer.
#[derive(Debug, Clone)]
pub(crate) enum PeerConnection {
    /// A network connection, opened on first use.
    Network(Channel),
    /// A replacement for the network; see [`Carrier`].
    Simulated(Arc<dyn Carrier>, Peer),
}

impl Service<http::Request<Body>> for PeerConnection {
    type Response = http::Response<Body>;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = BoxFuture<'static, Reply>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        match self {
            Self::Network(channel) => channel.poll_ready(context).map_err(Into::into),
            Self::Simulated(..) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, call: http::Request<Body>) -> Self::Future {
        match self {
            Self::Network(channel) => {
                let response = channel.call(call);
                async { Ok(response.await?) }.boxed()
            }
            Self::Simulated(carrier, to) => carrier.carry(to, call),
        }
    }
}
