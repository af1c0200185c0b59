//! A cluster of real processes that is created, joined, killed, grown and shrunk, as an operator would do it.

use covey_proto::v1;
use covey_proto::v1::admin_client::AdminClient;
use covey_proto::v1::cluster_client::ClusterClient;
use covey_proto::v1::registry_client::RegistryClient;
use covey_testkit::nodes::{Node, Nodes, until};
use tonic::Code;

/// The number of data groups in these tests, without the control group.
const GROUPS: u64 = 4;

async fn set_state(node: &Node, id: &str, state: v1::NodeState) -> Result<v1::Node, tonic::Status> {
    let request = v1::SetNodeStateRequest {
        node: id.to_owned(),
        state: state.into(),
        allow_artifact_loss: false,
    };
    let reply = ClusterClient::new(node.channel()).set_node_state(request).await?;
    Ok(reply.into_inner().node.unwrap())
}

async fn replicas(node: &Node) -> Option<Vec<v1::list_groups_reply::Replica>> {
    let request = v1::ListGroupsRequest { all_nodes: true };
    let reply = ClusterClient::new(node.channel())
        .list_groups(request)
        .await
        .ok()?;
    Some(reply.into_inner().replicas)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn init_runs_once_and_creates_a_single_node_cluster() {
    let root = tempfile::tempdir().unwrap();
    let mut node = Node::new(root.path(), 1);
    node.init(GROUPS);
    let identity = std::fs::read(node.dir().join("identity.json")).unwrap();

    let again = node.command("init").output().unwrap();
    assert!(!again.status.success());
    assert!(String::from_utf8_lossy(&again.stderr).contains("already belongs to node n1"));
    assert_eq!(std::fs::read(node.dir().join("identity.json")).unwrap(), identity);

    node.start(None);
    let all_led = |status: &v1::ClusterStatus| status.groups_without_leader == 0;
    let status = until("every group has a leader", || async {
        node.status().await.filter(all_led)
    })
    .await;
    assert_eq!((status.groups, status.nodes.len()), (GROUPS, 1));
    assert_eq!(
        (status.nodes[0].id.as_str(), status.nodes[0].reachable),
        ("n1", true)
    );

    let second = node.command("start").output().unwrap();
    assert!(!second.status.success());
    assert!(String::from_utf8_lossy(&second.stderr).contains("in use by another process"));

    let node_info = AdminClient::new(node.channel())
        .get_node(v1::GetNodeRequest {})
        .await
        .unwrap()
        .into_inner();
    assert_eq!(
        (node_info.node_id.as_str(), node_info.cluster_id),
        ("n1", status.id.clone())
    );
    assert!(node.stop().await, "{}", node.log());

    node.start(None);
    let is_unchanged = |later: &v1::ClusterStatus| {
        // Free disk space changes constantly.
        let node = v1::Node {
            disk_free_bytes: status.nodes[0].disk_free_bytes,
            ..later.nodes[0].clone()
        };
        (&later.id, [node].as_slice()) == (&status.id, status.nodes.as_slice())
    };
    until(
        "the node has its previous status and leads every group",
        || async { node.status().await.filter(is_unchanged) },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_rejects_invalid_settings_and_an_uninitialized_directory() {
    let root = tempfile::tempdir().unwrap();
    let node = Node::new(root.path(), 1);
    let invalid_zone = node
        .command("start")
        .args(["--zone", "two words"])
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&invalid_zone.stderr).contains("zone is invalid"));
    let uninitialized = node.command("start").output().unwrap();
    assert!(!uninitialized.status.success());
    assert!(String::from_utf8_lossy(&uninitialized.stderr).contains("covey init"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_replicate_every_group_and_survive_the_loss_of_one() {
    let mut cluster = Nodes::start(3, GROUPS).await;
    let status = cluster.settled(3).await;
    assert!(
        status.nodes.iter().all(|node| node.replicas == GROUPS + 1),
        "{:?}",
        status.nodes
    );
    assert_eq!(
        status.nodes.iter().map(|node| node.leaders).sum::<u64>(),
        GROUPS + 1
    );

    cluster.node_mut(1).kill();
    until("the others lead every group", || async {
        let status = cluster.status().await?;
        let dead = status
            .nodes
            .iter()
            .filter(|node| !node.reachable && node.leaders == 0)
            .count();
        (status.groups_without_leader == 0 && dead == 1).then_some(())
    })
    .await;

    cluster.node_mut(1).start(None);
    cluster.settled(3).await;
    assert!(cluster.node_mut(2).stop().await, "{}", cluster.node(2).log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_not_settled_until_a_new_node_has_been_placed() {
    let mut cluster = Nodes::empty();
    let mut first = cluster.next_node();
    first.set_fail_points("move::placing=sleep(1500)");
    cluster.bootstrap(first, 1, 3);
    until("both groups are on the first node", || async {
        cluster.status().await.filter(|it| it.members_in_place == 2)
    })
    .await;
    cluster.join();
    // Both nodes follow the control group, and one holds the data group.
    assert_eq!(cluster.settled(2).await.members_wanted, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fourth_node_takes_over_and_the_first_is_removed_permanently() {
    let mut cluster = Nodes::start(3, GROUPS).await;
    let fourth = cluster.join();
    cluster.settled(4).await;

    // With four nodes and three replicas, every node gets requests for groups of which it has no replica.
    let request = v1::CreateModelRequest {
        name: "delay".to_owned(),
        description: String::new(),
    };
    RegistryClient::new(cluster.node(fourth).channel())
        .create_model(request)
        .await
        .unwrap();
    for position in 0..=fourth {
        let mut client = RegistryClient::new(cluster.node(position).channel());
        let models = client
            .list_models(v1::ListModelsRequest {})
            .await
            .unwrap()
            .into_inner()
            .models;
        assert_eq!(
            models.iter().map(|model| model.name.as_str()).collect::<Vec<_>>(),
            ["delay"]
        );
    }

    let early = set_state(cluster.node(fourth), "n1", v1::NodeState::Removed)
        .await
        .unwrap_err();
    assert_eq!(early.code(), Code::FailedPrecondition, "{early:?}");

    set_state(cluster.node(fourth), "n1", v1::NodeState::Decommissioning)
        .await
        .unwrap();
    until("n1 has no replicas", || async {
        let status = cluster.node(fourth).status().await?;
        let first = status.nodes.iter().find(|node| node.id == "n1")?;
        (first.replicas == 0 && status.groups_moving == 0 && status.groups_without_leader == 0).then_some(())
    })
    .await;
    until("n1 has erased its data", || async {
        let found = replicas(cluster.node(fourth)).await?;
        found
            .iter()
            .all(|replica| replica.node != "n1" || replica.group == 0)
            .then_some(())
    })
    .await;
    let removed = until("n1 can be removed", || async {
        set_state(cluster.node(fourth), "n1", v1::NodeState::Removed)
            .await
            .ok()
    })
    .await;
    assert_eq!(removed.state(), v1::NodeState::Removed);

    wait_until_removed(cluster.node(0)).await;
    cluster.node_mut(0).kill();
    cluster.node_mut(0).start(None);
    wait_until_removed(cluster.node(0)).await;
    cluster.settled(3).await;
}

/// Waits until the node reports that it has been removed.
async fn wait_until_removed(node: &Node) {
    until("the node reports its removal", || async {
        let mut client = ClusterClient::new(node.channel());
        let error = client.get_status(v1::GetStatusRequest {}).await.err()?;
        (error.code() == Code::FailedPrecondition && error.message().contains("has been removed"))
            .then_some(())
    })
    .await;
}
