//! Transport between cluster nodes.
//!
//! Each peer gets four lazily opened connections, to avoid head-of-line blocking: a stream for small messages of all groups, a
//! stream for large ones, a connection for RPCs (the host's and the application's), and one for transfers (snapshots and files).

mod append;
mod certificates;
mod coalescer;
mod dial;
mod lane;
mod link;
mod network;
mod outbox;
mod peer_identity;
mod pipeline;
mod retry_cache;
mod snapshot_relay;
mod snapshot_sender;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_proto::peer::v1::envelope::Body;
use covey_proto::peer::v1::peer_service_client::PeerServiceClient;
use covey_state::{GroupId, NodeId};
use covey_storage::Encryption;
use parking_lot::RwLock;
use tokio::sync::Semaphore;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;

use crate::carrier::PeerConnection;
use crate::config::HostConfig;
use crate::error::Error;
use crate::identity::{Identity, Peer};
use crate::metrics::HostMetrics;
use crate::recovery::fence::Fence;
use crate::replication::round_scheduler::RoundScheduler;
use certificates::Certificates;
use coalescer::HeartbeatCoalescer;
use dial::{Traffic, dial};
use lane::Lane;
use link::LinkTask;
use outbox::{OutboundMessage, Outbox};
use retry_cache::SnapshotRetryCache;

pub use dial::{CONNECTION_WINDOW, STREAM_WINDOW};
pub(crate) use network::NetworkFactory;
pub(crate) use outbox::{CallError, Priority};
pub use peer_identity::IdentityInterceptor;
pub(crate) use peer_identity::PeerVerifier;

/// A connection on which every call identifies both sides.
pub type PeerChannel = InterceptedService<Channel, IdentityInterceptor>;

/// A peer service client that identifies both sides in every call.
type PeerClient = PeerServiceClient<InterceptedService<PeerConnection, IdentityInterceptor>>;

/// The address book and the links of a node.
pub(crate) struct Transport {
    pub(crate) identity: Identity,
    pub(crate) config: Arc<HostConfig>,
    pub(crate) metrics: HostMetrics,
    /// The certificate name that each node must present.
    pub(crate) certificates: Certificates,
    pub(crate) fence: Arc<Fence>,
    /// Coalesces heartbeats across groups.
    pub(crate) coalescer: HeartbeatCoalescer,
    /// Batches replication rounds across groups.
    pub(crate) rounds: Arc<RoundScheduler>,
    links: RwLock<BTreeMap<NodeId, Arc<Link>>>,
    /// Encryption of local snapshot files.
    encryption: Encryption,
    snapshot_sends: Semaphore,
    /// Snapshots whose transfer failed, kept for the next attempt.
    pub(crate) retry_cache: SnapshotRetryCache,
}

/// The connections to one peer at one address. Dropping it ends its streams.
struct Link {
    peer: Peer,
    small: Outbox,
    large: Outbox,
    calls: Channel,
    transfers: Channel,
}

impl Link {
    fn outbox(&self, lane: Lane) -> &Outbox {
        match lane {
            Lane::Small => &self.small,
            Lane::Large => &self.large,
        }
    }
}

impl Transport {
    pub(crate) fn new(
        identity: Identity,
        config: Arc<HostConfig>,
        metrics: HostMetrics,
        encryption: Encryption,
    ) -> Self {
        let snapshot_sends = Semaphore::new(config.snapshot_sends_max);
        Self {
            identity,
            config,
            metrics,
            certificates: Certificates::default(),
            fence: Arc::default(),
            coalescer: HeartbeatCoalescer::default(),
            rounds: Arc::default(),
            links: RwLock::default(),
            encryption,
            snapshot_sends,
            retry_cache: SnapshotRetryCache::default(),
        }
    }

    /// Records the addresses of a peer; if they changed, the link is replaced.
    pub(crate) fn upsert_peer(&self, peer: Peer) -> Result<(), Error> {
        if peer.node == self.identity.node || self.link(peer.node).is_ok_and(|link| link.peer == peer) {
            return Ok(());
        }
        let mut links = self.links.write();
        if !self.fence.contains(peer.node) {
            links.insert(peer.node, Arc::new(self.open(peer)?));
        }
        Ok(())
    }

    /// Closes the links to these nodes, and never opens them again.
    pub(crate) fn fence(&self, nodes: &BTreeSet<NodeId>) {
        self.fence.add(nodes);
        let mut links = self.links.write();
        links.retain(|node, _| !nodes.contains(node));
    }

    /// Records the addresses of a peer unless some are known already: those from the application are newer than those in a
    /// membership.
    pub(crate) fn add_peer_if_unknown(&self, peer: &Peer) {
        if self.link(peer.node).is_ok() || peer.peer_addr.is_empty() {
            return;
        }
        if let Err(error) = self.upsert_peer(peer.clone()) {
            tracing::warn!(%error, "a member has no usable address");
        }
    }

    /// The peers whose address is known.
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.links.read().keys().copied().collect()
    }

    /// The RPC connection to a peer, which is separate from file transfers.
    pub(crate) fn channel(&self, node: NodeId) -> Result<PeerChannel, Error> {
        let calls = self.link(node)?.calls.clone();
        Ok(InterceptedService::new(
            calls,
            IdentityInterceptor::new(&self.identity, node),
        ))
    }

    /// The connection to a peer for files.
    pub(crate) fn transfer_channel(&self, node: NodeId) -> Result<PeerChannel, Error> {
        let transfers = self.link(node)?.transfers.clone();
        Ok(InterceptedService::new(
            transfers,
            IdentityInterceptor::new(&self.identity, node),
        ))
    }

    /// Sends a request on the stream and waits for the response. The caller sets the timeout.
    pub(crate) async fn request(
        &self,
        to: NodeId,
        priority: Priority,
        group: GroupId,
        body: Body,
    ) -> Result<Body, CallError> {
        let link = self.link(to).map_err(|error| CallError::Unreachable {
            reason: error.to_string(),
        })?;
        let message = OutboundMessage::new(group, body);
        let lane = Lane::for_size(message.bytes, &self.config);
        let response = link.outbox(lane).push(priority, message);
        if response.is_err() {
            self.metrics
                .messages_rejected
                .with_label_values(&[&to.to_string()])
                .inc();
        }
        let response = response?;
        drop(link);
        response.wait().await
    }

    /// A peer service client on the RPC connection.
    pub(crate) fn client(&self, node: NodeId) -> Result<PeerClient, Error> {
        let link = self.link(node)?;
        Ok(self.client_on(&link.calls, &link.peer))
    }

    /// Like [`Self::client`], on the connection for files.
    fn transfer_client(&self, node: NodeId) -> Result<PeerClient, Error> {
        let link = self.link(node)?;
        Ok(self.client_on(&link.transfers, &link.peer))
    }

    /// Closes every link, and drops the snapshots that were kept for another attempt.
    pub(crate) fn close(&self) {
        self.retry_cache.clear();
        self.links.write().clear();
    }

    fn link(&self, node: NodeId) -> Result<Arc<Link>, Error> {
        let links = self.links.read();
        links.get(&node).cloned().ok_or(Error::UnknownNode { node })
    }

    fn client_on(&self, network: &Channel, peer: &Peer) -> PeerClient {
        let connection = match &self.config.carrier {
            Some(carrier) => PeerConnection::Simulated(Arc::clone(carrier), peer.clone()),
            None => PeerConnection::Network(network.clone()),
        };
        let bytes_max = self.config.message_bytes_max;
        PeerServiceClient::with_interceptor(connection, IdentityInterceptor::new(&self.identity, peer.node))
            .max_decoding_message_size(bytes_max)
            .max_encoding_message_size(bytes_max)
    }

    fn dial(&self, peer: &Peer, traffic: Traffic) -> Result<Channel, Error> {
        dial(peer, traffic, &self.config, &self.certificates)
    }

    fn open(&self, peer: Peer) -> Result<Link, Error> {
        Ok(Link {
            small: self.open_lane(Lane::Small, Traffic::LowLatency, &peer)?,
            large: self.open_lane(Lane::Large, Traffic::Bulk, &peer)?,
            calls: self.dial(&peer, Traffic::LowLatency)?,
            transfers: self.dial(&peer, Traffic::Bulk)?,
            peer,
        })
    }

    /// Starts the task of a stream, which ends when the returned outbox is dropped.
    fn open_lane(&self, lane: Lane, traffic: Traffic, peer: &Peer) -> Result<Outbox, Error> {
        let (outbox, inbox) = outbox::outbox(&self.config, lane, self.coalescer.held());
        let task = LinkTask {
            peer: peer.clone(),
            lane,
            client: self.client_on(&self.dial(peer, traffic)?, peer),
            inbox,
            rounds: Arc::clone(&self.rounds),
            config: Arc::clone(&self.config),
            metrics: self.metrics.clone(),
            fence: Arc::clone(&self.fence),
        };
        tokio::spawn(task.run());
        Ok(outbox)
    }
}
