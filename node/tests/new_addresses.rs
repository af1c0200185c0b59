//! All machines of a stopped cluster get new addresses, as after a move to another network.

use std::collections::BTreeSet;

use covey_cluster::{Identity, IdentityInterceptor};
use covey_proto::node::v1::TellTimeRequest;
use covey_proto::node::v1::node_peer_client::NodePeerClient;
use covey_proto::v1;
use covey_proto::v1::cluster_client::ClusterClient;
use covey_state::NodeId;
use covey_testkit::nodes::{Nodes, until};
use tonic::Code;
use tonic::transport::Endpoint;

const NODES: usize = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_all_change_addresses_rediscover_each_other_through_one_seed() {
    let mut cluster = Nodes::start(NODES, 2).await;
    let before = cluster.settled(NODES).await;
    let mut old_addresses = Vec::new();
    for position in 0..NODES {
        cluster.node_mut(position).kill();
        old_addresses.push(cluster.node_mut(position).assign_new_addresses());
    }
    // The operator gives the address of the last node to the others, and no address to the last one.
    let seed = cluster.node(NODES - 1).api().to_owned();
    for position in 0..NODES {
        let join = (position + 1 < NODES).then_some(seed.as_str());
        cluster.node_mut(position).start(join);
    }
    assert_eq!(wait_for_discovery(&cluster).await, before.id);

    // Back at their original addresses, the nodes need no `--join`.
    for (position, addresses) in old_addresses.into_iter().enumerate() {
        cluster.node_mut(position).kill();
        cluster.node_mut(position).set_addresses(addresses);
    }
    for position in 0..NODES {
        cluster.node_mut(position).start(None);
    }
    assert_eq!(wait_for_discovery(&cluster).await, before.id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_peer_port_rejects_calls_meant_for_another_cluster_or_node() {
    let cluster = Nodes::start(1, 1).await;
    let own = Identity {
        cluster: cluster.settled(1).await.id.parse().unwrap(),
        node: NodeId::new(2),
        incarnation: 1,
    };
    let peer = Endpoint::from_shared(format!("http://{}", cluster.node(0).peer())).unwrap();
    let port = peer.connect().await.unwrap();
    let call = async |caller: &Identity, to: u64| {
        let stamp = IdentityInterceptor::new(caller, NodeId::new(to));
        let mut node = NodePeerClient::with_interceptor(port.clone(), stamp);
        node.tell_time(TellTimeRequest {})
            .await
            .map_err(|status| status.code())
    };
    assert!(call(&own, 1).await.is_ok());
    let other = Identity {
        cluster: uuid::Uuid::from_u128(7),
        ..own
    };
    assert_eq!(call(&other, 1).await.unwrap_err(), Code::FailedPrecondition);
    assert_eq!(call(&own, 3).await.unwrap_err(), Code::FailedPrecondition);
    let anonymous = NodePeerClient::new(port.clone())
        .tell_time(TellTimeRequest {})
        .await;
    assert_eq!(anonymous.unwrap_err().code(), Code::Unauthenticated);
}

/// Waits until all nodes are active and the catalog has their new addresses. Returns the id of the cluster.
async fn wait_for_discovery(cluster: &Nodes) -> String {
    let after = cluster.settled(NODES).await;
    assert_eq!(after.nodes.len(), NODES);
    let current: BTreeSet<&str> = (0..NODES).map(|position| cluster.node(position).peer()).collect();
    let is_updated = |status: &v1::ClusterStatus| {
        let recorded = status.nodes.iter().map(|node| node.peer_addr.as_str());
        recorded.collect::<BTreeSet<_>>() == current
    };
    until("the catalog has the current addresses", || async {
        cluster.status().await.filter(is_updated)
    })
    .await
    .id
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_meet_request_from_another_cluster_is_rejected() {
    let cluster = Nodes::start(1, 1).await;
    let mut client = ClusterClient::new(cluster.node(0).channel());
    let foreign = v1::MeetRequest {
        cluster_id: "0b5bd5ae-3d44-4a5e-9b57-8a9d5d3f0a11".to_owned(),
        asking: None,
    };
    let error = client.meet(foreign).await.unwrap_err();
    assert_eq!(error.code(), tonic::Code::InvalidArgument, "{error}");
}
