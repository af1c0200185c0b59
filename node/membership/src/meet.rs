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
use covey_runtime::peers::{Met, dial};
use futures::StreamExt as _;
use tokio::time::{sleep, timeout};
use tonic::Status;

/// How long the cluster may take to record a start before the node searches for the others; most starts are recorded at once.
const ASK_AROUND_AFTER: Duration = Duration::from_secs(1);
/// How often the search is repeated.
const ASK_AROUND_EVERY: Duration = Duration::from_secs(1);
/// The number of unsuccessful rounds between warnings.
const TELL_EVERY: u64 = 15;
/// How long a node may take to respond.
const ASK_LIMIT: Duration = Duration::from_secs(2);
/// The maximum number of addresses probed per round, and concurrently.
const PLACES_MAX: usize = 1_024;
const PLACES_AT_ONCE: usize = 16;

/// Why a reply is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Stranger {
    #[error("it belongs to cluster `{0}`")]
    OtherCluster(String),
    #[error("it identifies as `{0}`, which is not a valid peer id")]
    NoOtherNode(String),
    #[error("it advertises a different address, `{address}`")]
    Elsewhere { address: String },
}

/// Discovers other nodes and responds to their probes.
pub struct Meeting {
    context: Context,
}

impl Meeting {
    /// Creates the peer discovery for this node.
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    /// Runs discovery until cancelled, starting with `places`.
    pub(super) async fn keep_asking(&self, places: &[String]) {
        // sleep: most starts are recorded before that.
        sleep(ASK_AROUND_AFTER).await;
        for round in 1_u64.. {
            let copy = self.context.control.current();
            let of_catalog = copy.nodes.values().map(|node| node.peer_addr.clone());
            let all = places
                .iter()
                .cloned()
                .chain(self.context.peers.met_at())
                .chain(of_catalog);
            let all: BTreeSet<String> = all.take(PLACES_MAX).collect();
            if round.is_multiple_of(TELL_EVERY) && self.context.peers.met_at().is_empty() {
                tracing::warn!(
                    asked_at = ?all,
                    "no other node has been found; if all have new addresses, start this one with --join and the new address of another"
                );
            }
            let asked = futures::stream::iter(all).map(|place| self.look_at(place));
            asked.buffer_unordered(PLACES_AT_ONCE).collect::<()>().await;
            // sleep: no event signals when another node has started.
            sleep(ASK_AROUND_EVERY).await;
        }
    }

    /// Handles a discovery probe and records the sender's address.
    pub async fn answer(&self, request: v1::MeetRequest) -> Result<v1::MeetReply, Failure> {
        if request.cluster_id != self.cluster_id() {
            let reason = format!("`{}` is not this cluster", request.cluster_id);
            return Err(Failure::invalid("cluster_id", reason));
        }
        if let Some(asking) = request.asking {
            // Probe back anonymously, because otherwise the peer would probe back again.
            self.look_up(asking.peer_addr).await;
        }
        Ok(v1::MeetReply {
            cluster_id: self.cluster_id(),
            asked: Some(self.own_whereabouts()),
            met: self.context.peers.met_at(),
        })
    }

    /// Introduces this node at an address, and records the responder and the peers that it has discovered.
    async fn look_at(&self, place: String) {
        let asking = Some(self.own_whereabouts());
        let Ok(reply) = self.ask_at(&place, asking).await else {
            return;
        };
        let there = reply.asked.map(|asked| asked.peer_addr).unwrap_or_default();
        for address in BTreeSet::from_iter(reply.met.into_iter().take(PLACES_MAX).chain([there])) {
            self.look_up(address).await;
        }
    }

    /// Records the node at a peer address, unless it was already discovered there.
    async fn look_up(&self, address: String) {
        let own = self.context.config.peer_advertise == address;
        if own || address.is_empty() || self.context.peers.met_at().contains(&address) {
            return;
        }
        let Ok(reply) = self.ask_at(&address, None).await else {
            return;
        };
        let here = self.own_whereabouts();
        match believe(reply, &self.cluster_id(), &here.node, &address) {
            Ok(met) => self.has_met(met),
            Err(stranger) => tracing::warn!(address, reason = %stranger, "ignoring a discovered node"),
        }
    }

    fn has_met(&self, met: Met) {
        let peer = met.peer.clone();
        match self.context.peers.met(met) {
            Ok(true) => tracing::info!(%peer, "discovered a node's current address"),
            Ok(false) => {}
            Err(failure) => {
                tracing::warn!(%peer, reason = chain(&failure), "a discovered node has no usable address")
            }
        }
    }

    async fn ask_at(&self, address: &str, asking: Option<v1::Whereabouts>) -> Result<v1::MeetReply, Status> {
        let request = v1::MeetRequest {
            cluster_id: self.cluster_id(),
            asking,
        };
        let asked = async {
            let channel = dial(address, self.context.config.tls.as_ref()).await?;
            ClusterClient::new(channel).meet(request).await
        };
        let answer = timeout(ASK_LIMIT, asked).await;
        let answer = answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")));
        // Debug level only: often nothing is listening, or the node runs an older release without this RPC.
        answer
            .map(tonic::Response::into_inner)
            .inspect_err(|status| tracing::debug!(address, reason = status.message(), "no node found"))
    }

    fn cluster_id(&self) -> String {
        self.context.groups.host().identity().cluster.to_string()
    }

    fn own_whereabouts(&self) -> v1::Whereabouts {
        v1::Whereabouts {
            node: self.context.groups.node().to_string(),
            incarnation: self.context.incarnation,
            peer_addr: self.context.config.peer_advertise.clone(),
            api_addr: self.context.config.api_advertise.clone(),
        }
    }
}

/// Validates a reply from `address`, for the node `own` of `cluster`.
fn believe(reply: v1::MeetReply, cluster: &str, own: &str, address: &str) -> Result<Met, Stranger> {
    if reply.cluster_id != cluster {
        return Err(Stranger::OtherCluster(reply.cluster_id));
    }
    let said = reply.asked.unwrap_or_default();
    let node = said.node.parse().ok().filter(|_| said.node != own);
    let node = node.ok_or_else(|| Stranger::NoOtherNode(said.node.clone()))?;
    if said.peer_addr != address {
        let address = said.peer_addr;
        return Err(Stranger::Elsewhere { address });
    }
    Ok(Met {
        peer: Peer {
            node,
            peer_addr: said.peer_addr,
            api_addr: said.api_addr,
        },
        incarnation: said.incarnation,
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
    fn only_another_node_of_this_cluster_is_believed_and_only_at_its_own_address() {
        let judge = |reply| believe(reply, "ours", "n1", "host:1");
        let met = judge(reply("ours", "n2", "host:1")).unwrap();
        assert_eq!((met.peer.node.to_string().as_str(), met.incarnation), ("n2", 3));
        let other = Stranger::OtherCluster("theirs".to_owned());
        assert_eq!(judge(reply("theirs", "n2", "host:1")), Err(other));
        for name in ["n1", "", "somebody"] {
            let refused = judge(reply("ours", name, "host:1"));
            assert_eq!(refused, Err(Stranger::NoOtherNode(name.to_owned())));
        }
        let elsewhere = judge(reply("ours", "n2", "host:2")).unwrap_err();
        assert!(matches!(elsewhere, Stranger::Elsewhere { .. }), "{elsewhere}");
    }
}
