//! Finds the node that leads a group, so that a test can stop it.

use covey_proto::v1;
use covey_proto::v1::cluster_client::ClusterClient;

use crate::nodes::{Nodes, until};

/// The position of the node that leads a group. The first node must be running.
pub async fn leader_of(cluster: &Nodes, group: u64) -> usize {
    let leader = until("the group to have a leader", || async {
        let request = v1::ListGroupsRequest { all_nodes: true };
        let mut client = ClusterClient::new(cluster.node(0).channel());
        let replicas = client.list_groups(request).await.ok()?;
        let mut replicas = replicas.into_inner().replicas.into_iter();
        replicas.find(|replica| replica.group == group && replica.role == "leader")
    })
    .await;
    let status = cluster.status().await.unwrap();
    let leader = status.nodes.iter().find(|node| node.id == leader.node).unwrap();
    (0..status.nodes.len())
        .find(|position| cluster.node(*position).api() == leader.api_addr)
        .unwrap()
}
