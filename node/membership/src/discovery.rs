//! Peer discovery after address changes: each node probes its peers' last known addresses and those given by the operator, until
//! the cluster has recorded its start.
//!
//! Invariant: an address is accepted only if the node itself responds there, as a member of this cluster and with its own id.
//! Addresses reported by other nodes are only hints for further probes.

use std::collections::BTreeSet;
use std::time::Duration;

use covey_cluster::Peer;
use covey_proto::v1;
use covey_proto::v1::cluster_client::ClusterClient;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::peers::{DiscoveredPeer, dial};
use futures::StreamExt as _;
use tokio::time::{sleep, timeout};
use tonic::Status;

/// How long the cluster may take to record a start before the node searches for the others; most starts are recorded at once.
const DISCOVERY_DELAY: Duration = Duration::from_secs(1);
/// How often the search is repeated.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);
/// The number of unsuccessful rounds between warnings.
const ROUNDS_PER_WARNING: u64 = 15;
/// How long a node may take to respond.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of addresses probed per round, and concurrently.
const ADDRESSES_MAX: usize = 1_024;
const CONCURRENT_PROBES_MAX: usize = 16;

/// Why a reply is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum InvalidPeer {
    #[error("it belongs to cluster `{0}`")]
    OtherCluster(String),
    #[error("it identifies as `{0}`, which is not a valid peer id")]
    InvalidId(String),
    #[error("it advertises a different address, `{address}`")]
    AddressMismatch { address: String },
}

/// Discovers other nodes and responds to their probes.
pub struct PeerDiscovery {
    context: Context,
}

impl PeerDiscovery {
    /// Creates the peer discovery for this node.
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    /// Runs discovery until cancelled, starting with `seeds`.
    pub(super) async fn run(&self, seeds: &[String]) {
        // sleep: most starts are recorded before that.
        sleep(DISCOVERY_DELAY).await;
        for round in 1_u64.. {
            let catalog = self.context.control.current();
            let from_catalog = catalog.nodes.values().map(|node| node.peer_addr.clone());
            let all = seeds
                .iter()
                .cloned()
                .chain(self.context.peers.discovered_addresses())
                .chain(from_catalog);
            let all: BTreeSet<String> = all.take(ADDRESSES_MAX).collect();
            if round.is_multiple_of(ROUNDS_PER_WARNING)
                && self.context.peers.discovered_addresses().is_empty()
            {
                tracing::warn!(
                    asked_at = ?all,
                    "no other node has been found; if all have new addresses, start this one with --join and the new address of another"
                );
            }
            let probes = futures::stream::iter(all).map(|target| self.introduce_at(target));
            probes
                .buffer_unordered(CONCURRENT_PROBES_MAX)
                .collect::<()>()
                .await;
            // sleep: no event signals when another node has started.
            sleep(DISCOVERY_INTERVAL).await;
        }
    }

    /// Handles a discovery probe and records the sender's address.
    pub async fn handle_probe(&self, request: v1::MeetRequest) -> Result<v1::MeetReply, Failure> {
        if request.cluster_id != self.cluster_id() {
            let reason = format!("`{}` is not this cluster", request.cluster_id);
            return Err(Failure::invalid("cluster_id", reason));
        }
        if let Some(asking) = request.asking {
            // Probe back anonymously, because otherwise the peer would probe back again.
            self.verify_address(asking.peer_addr).await;
        }
        Ok(v1::MeetReply {
            cluster_id: self.cluster_id(),
            asked: Some(self.local_addresses()),
            met: self.context.peers.discovered_addresses(),
        })
    }

    /// Introduces this node at an address, and records the responder and the peers that it has discovered.
    async fn introduce_at(&self, target: String) {
        let asking = Some(self.local_addresses());
        let Ok(reply) = self.probe(&target, asking).await else {
            return;
        };
        let advertised = reply
            .asked
            .map(|responder| responder.peer_addr)
            .unwrap_or_default();
        for address in BTreeSet::from_iter(reply.met.into_iter().take(ADDRESSES_MAX).chain([advertised])) {
            self.verify_address(address).await;
        }
    }

    /// Records the node at a peer address, unless it was already discovered there.
    async fn verify_address(&self, address: String) {
        let own = self.context.config.peer_advertise == address;
        if own || address.is_empty() || self.context.peers.discovered_addresses().contains(&address) {
            return;
        }
        let Ok(reply) = self.probe(&address, None).await else {
            return;
        };
        let local = self.local_addresses();
        match validate_reply(reply, &self.cluster_id(), &local.node, &address) {
            Ok(discovered) => self.record_peer(discovered),
            Err(error) => tracing::warn!(address, reason = %error, "ignoring a discovered node"),
        }
    }

    fn record_peer(&self, discovered: DiscoveredPeer) {
        let peer = discovered.peer.clone();
        match self.context.peers.add_discovered(discovered) {
            Ok(true) => tracing::info!(%peer, "discovered a node's current address"),
            Ok(false) => {}
            Err(failure) => {
                tracing::warn!(%peer, reason = chain(&failure), "a discovered node has no usable address")
            }
        }
    }

    async fn probe(&self, address: &str, asking: Option<v1::Whereabouts>) -> Result<v1::MeetReply, Status> {
        let request = v1::MeetRequest {
            cluster_id: self.cluster_id(),
            asking,
        };
        let call = async {
            let channel = dial(address, self.context.config.tls.as_ref()).await?;
            ClusterClient::new(channel).meet(request).await
        };
        let response = timeout(PROBE_TIMEOUT, call).await;
        let response = response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")));
        // Debug level only: often nothing is listening, or the node runs an older release without this RPC.
        response
            .map(tonic::Response::into_inner)
            .inspect_err(|status| tracing::debug!(address, reason = status.message(), "no node found"))
    }

    fn cluster_id(&self) -> String {
        self.context.groups.host().identity().cluster.to_string()
    }

    fn local_addresses(&self) -> v1::Whereabouts {
        v1::Whereabouts {
            node: self.context.groups.node().to_string(),
            incarnation: self.context.incarnation,
            peer_addr: self.context.config.peer_advertise.clone(),
            api_addr: self.context.config.api_advertise.clone(),
        }
    }
}

/// Validates a reply from `address`, for the node `own` of `cluster`.
fn validate_reply(
    reply: v1::MeetReply,
    cluster: &str,
    own: &str,
    address: &str,
) -> Result<DiscoveredPeer, InvalidPeer> {
    if reply.cluster_id != cluster {
        return Err(InvalidPeer::OtherCluster(reply.cluster_id));
    }
    let advertised = reply.asked.unwrap_or_default();
    let node = match advertised.node.parse() {
        Ok(node) if advertised.node != own => node,
        _ => return Err(InvalidPeer::InvalidId(advertised.node)),
    };
    if advertised.peer_addr != address {
        let address = advertised.peer_addr;
        return Err(InvalidPeer::AddressMismatch { address });
    }
    Ok(DiscoveredPeer {
        peer: Peer {
            node,
            peer_addr: advertised.peer_addr,
            api_addr: advertised.api_addr,
        },
        incarnation: advertised.incarnation,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(cluster: &str, node: &str, peer_addr: &str) -> v1::MeetReply {
        v1::MeetReply {
            cluster_id: cluster.to_owned(),
            asked: Some(v1::Whereabouts {
                node: node.to_owned(),
                incarnation: 3,
                peer_addr: peer_addr.to_owned(),
                api_addr: String::new(),
            }),
            met: Vec::new(),
        }
    }

    #[test]
    fn only_peers_of_this_cluster_are_accepted_at_their_advertised_address() {
        let validate = |reply| validate_reply(reply, "ours", "n1", "host:1");
        let discovered = validate(reply("ours", "n2", "host:1")).unwrap();
        assert_eq!(
            (discovered.peer.node.to_string().as_str(), discovered.incarnation),
            ("n2", 3)
        );
        let other = InvalidPeer::OtherCluster("theirs".to_owned());
        assert_eq!(validate(reply("theirs", "n2", "host:1")), Err(other));
        for name in ["n1", "", "somebody"] {
            let result = validate(reply("ours", name, "host:1"));
            assert_eq!(result, Err(InvalidPeer::InvalidId(name.to_owned())));
        }
        let mismatch = validate(reply("ours", "n2", "host:2")).unwrap_err();
        assert!(
            matches!(mismatch, InvalidPeer::AddressMismatch { .. }),
            "{mismatch}"
        );
    }
}
