//! Access to the other nodes: the host's channels to them, and the `NodePeer` client.

mod address_book;
mod dial;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_cluster::{Host, Peer, PeerChannel};
use covey_proto::node::v1::node_peer_client::NodePeerClient;
use covey_state::NodeId;
use covey_state::topology::Node;
use parking_lot::{Mutex, MutexGuard};

use address_book::AddressBook;

pub use address_book::DiscoveredPeer;
pub use dial::dial;

use crate::error::Failure;

/// The largest message between nodes: an artifact chunk or a page of records, with room to spare.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Reaches other nodes. Clones share the channels.
#[derive(Clone)]
pub struct Peers {
    host: Host,
    /// Each node's smoothed response time: one round trip plus a little processing.
    round_trips: Arc<Mutex<BTreeMap<NodeId, Duration>>>,
    /// The lock is held until the host has the new address too, so that an older address cannot overwrite it there.
    address_book: Arc<Mutex<AddressBook>>,
}

impl Peers {
    /// The peers that `host` knows.
    pub fn new(host: Host) -> Self {
        Self {
            host,
            round_trips: Arc::default(),
            address_book: Arc::default(),
        }
    }

    /// Switches to a node's discovered addresses. Returns false if a later incarnation is already known.
    pub fn add_discovered(&self, discovered: DiscoveredPeer) -> Result<bool, Failure> {
        let mut book = self.address_book();
        let peer = discovered.peer.clone();
        let is_current = book.record(discovered);
        if is_current {
            self.host.upsert_peer(peer)?;
        }
        Ok(is_current)
    }

    /// Switches to a node's catalog addresses, unless newer ones were discovered.
    pub fn update_from_catalog(&self, node: &Node) -> Result<(), Failure> {
        let mut book = self.address_book();
        let peer = book.resolve(peer_of(node));
        Ok(self.host.upsert_peer(peer)?)
    }

    /// The peer addresses of all nodes discovered since this one started.
    pub fn discovered_addresses(&self) -> Vec<String> {
        self.address_book().addresses()
    }

    /// Records a node's response time.
    pub fn record_latency(&self, node: NodeId, time: Duration) {
        let mut round_trips = self.round_trips.lock();
        let smoothed = round_trips.entry(node).or_insert(time);
        *smoothed = (*smoothed * 7 + time) / 8;
    }

    /// A node's smoothed response time; zero if it has not been called.
    pub fn round_trip(&self, node: NodeId) -> Duration {
        let round_trips = self.round_trips.lock();
        round_trips.get(&node).copied().unwrap_or_default()
    }

    fn address_book(&self) -> MutexGuard<'_, AddressBook> {
        self.address_book.lock()
    }

    /// A client of the node's `NodePeer` service. The channel connects when it is first used.
    pub fn node_peer(&self, node: NodeId) -> Result<NodePeerClient<PeerChannel>, Failure> {
        let channel = self.host.channel(node).map_err(Failure::from)?;
        Ok(client_on(channel))
    }

    /// Like [`Self::node_peer`], on a separate channel for files, so that no other request waits behind them.
    pub fn transfer_peer(&self, node: NodeId) -> Result<NodePeerClient<PeerChannel>, Failure> {
        let channel = self.host.transfer_channel(node).map_err(Failure::from)?;
        Ok(client_on(channel))
    }
}

/// The id and the addresses of a node.
pub fn peer_of(node: &Node) -> Peer {
    Peer {
        node: node.id,
        peer_addr: node.peer_addr.clone(),
        api_addr: node.api_addr.clone(),
    }
}

fn client_on(channel: PeerChannel) -> NodePeerClient<PeerChannel> {
    NodePeerClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}
