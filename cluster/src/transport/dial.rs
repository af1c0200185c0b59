//! Peer connections: flow control windows and keepalives.
//!
//! A connection that makes progress is never closed, however slow it is. It is closed when the peer's machine acknowledges none
//! of the sent data, or when its process does not answer a ping. A ping waits behind the data in flight, so on connections for
//! large messages the process gets more time. Elections do not depend on any of this, only on heartbeats.

use std::time::Duration;

use covey_tls::Connector;
use hyper_util::client::legacy::connect::HttpConnector;
use tonic::transport::{Channel, Endpoint};

use super::certificates::Certificates;
use crate::config::HostConfig;
use crate::error::Error;
use crate::identity::Peer;

/// Per-stream flow control window: the bandwidth-delay product of 1 Gbit/s and 130 ms.
/// Both ends must allow it, so the server of the peer port has to set it too.
pub const STREAM_WINDOW: u32 = 16 << 20;

/// Per-connection flow control window. The HTTP/2 library also allows half of it for the overhead of small buffered frames.
pub const CONNECTION_WINDOW: u32 = 2 * STREAM_WINDOW;

/// What a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Traffic {
    /// Small messages and calls, which must not be delayed.
    LowLatency,
    /// Large messages and files.
    Bulk,
}

/// Creates a lazy, automatically reconnecting connection. Nothing is sent to a server that presents another node's certificate.
pub(super) fn dial(
    peer: &Peer,
    traffic: Traffic,
    config: &HostConfig,
    certificates: &Certificates,
) -> Result<Channel, Error> {
    let (ping_interval, ping_timeout) = pings(traffic, config);
    let endpoint = endpoint(peer)?
        .connect_timeout(config.connect_timeout)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .http2_keep_alive_interval(ping_interval)
        .keep_alive_timeout(ping_timeout)
        .keep_alive_while_idle(true);
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(config.connect_timeout));
    // The kernel adapts the buffers of the sockets to the link; a size set here would be a fixed limit.
    #[cfg(target_os = "linux")]
    connector.set_tcp_user_timeout(Some(config.keepalive_timeout));
    Ok(match &config.tls {
        None => endpoint.connect_with_connector_lazy(connector),
        Some(identity) => {
            let node = peer.node;
            let certificates = certificates.clone();
            let connector = Connector::new(connector, identity.clone())
                .with_subject_check(move |presented| Ok(certificates.check(node, presented)?));
            endpoint.connect_with_connector_lazy(connector)
        }
    })
}

/// The keepalive interval and timeout.
fn pings(traffic: Traffic, config: &HostConfig) -> (Duration, Duration) {
    match traffic {
        Traffic::LowLatency => (config.election_min, config.keepalive_timeout),
        Traffic::Bulk => (config.keepalive_timeout, config.large_timeout),
    }
}

fn endpoint(peer: &Peer) -> Result<Endpoint, Error> {
    let address = &peer.peer_addr;
    Endpoint::from_shared(format!("http://{address}")).map_err(|error| Error::Address {
        node: peer.node,
        address: address.clone(),
        reason: error.to_string(),
    })
}
