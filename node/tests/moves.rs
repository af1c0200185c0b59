//! Replica moves on real nodes: manual, after a node failure, and with a power failure at every step.

mod artifacts;
mod power_cut;
mod replication;
mod surplus;

use std::collections::BTreeSet;
use std::future::Future;

use covey_proto::v1;
use covey_proto::v1::cluster_client::ClusterClient;
use covey_proto::v1::registry_client::RegistryClient;
use covey_testkit::nodes::{Node, Nodes, until};
use covey_testkit::registry::create_model;
use tonic::transport::Channel;
use tonic::{Code, Status};

async fn write(node: &Node, name: &str) {
    until("a write is acknowledged", || try_write(node, name)).await;
}

/// Creates a model. If it already exists, an earlier attempt succeeded.
fn try_write(node: &Node, name: &str) -> impl Future<Output = Option<()>> + use<> {
    let created = create_model(node, name);
    async move {
        match created.await {
            Ok(()) => Some(()),
            Err(status) => (status.code() == Code::AlreadyExists).then_some(()),
        }
    }
}

fn models(node: &Node) -> impl Future<Output = Option<BTreeSet<String>>> + use<> {
    let mut registry = RegistryClient::new(node.channel());
    async move {
        let reply = registry.list_models(v1::ListModelsRequest {}).await.ok()?;
        Some(
            reply
                .into_inner()
                .models
                .into_iter()
                .map(|model| model.name)
                .collect(),
        )
    }
}

async fn show(node: &Node, group: u64) -> Option<v1::GroupDetail> {
    let request = v1::GetGroupRequest { group };
    ClusterClient::new(node.channel())
        .get_group(request)
        .await
        .ok()
        .map(tonic::Response::into_inner)
}

async fn move_replica(channel: Channel, group: u64, from: &str, to: &str) -> Result<(), Status> {
    let request = v1::MoveReplicaRequest {
        group,
        from: from.to_owned(),
        to: to.to_owned(),
    };
    ClusterClient::new(channel).move_replica(request).await.map(drop)
}

/// Retries a request while there is no leader, because leaders change until the groups have settled.
async fn retry_while_unavailable<T, F: Future<Output = Result<T, Status>>>(mut call: impl FnMut() -> F) -> T {
    until("a leader accepts the request", || {
        let pending = call();
        async move {
            match pending.await {
                Err(status) if status.code() == Code::Unavailable => None,
                result => Some(result.unwrap()),
            }
        }
    })
    .await
}

/// The moves of a rebalance, or those that it would make.
async fn rebalance(node: &Node, dry_run: bool) -> Vec<v1::rebalance_reply::Move> {
    let reply = retry_while_unavailable(|| async move {
        ClusterClient::new(node.channel())
            .rebalance(v1::RebalanceRequest { dry_run })
            .await
    });
    reply.await.into_inner().moves
}

/// The voters and the leader of a group, once its placement has settled.
async fn settled(node: &Node, group: u64) -> (BTreeSet<String>, String) {
    until("the group has settled", || async {
        let detail = show(node, group).await.filter(|detail| detail.settled)?;
        let leader = detail
            .replicas
            .into_iter()
            .find(|replica| replica.role == "leader")?;
        Some((leader.voters.into_iter().collect(), leader.node))
    })
    .await
}

fn names<const N: usize>(names: [&str; N]) -> BTreeSet<String> {
    names.map(str::to_owned).into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_replication_factor_one_moves_and_its_leader_stays_discoverable() {
    let mut cluster = Nodes::empty();
    let node = cluster.next_node();
    cluster.bootstrap(node, 1, 1);
    until("the node responds", || cluster.node(0).status()).await;
    write(cluster.node(0), "m0").await;
    cluster.join();
    cluster.settled(2).await;
    let (voters, _) = settled(cluster.node(0), 1).await;
    let mut from = voters.first().unwrap().clone();
    for round in 1..=6 {
        let to = if from == "n1" { "n2" } else { "n1" };
        move_replica(cluster.node(0).channel(), 1, &from, to)
            .await
            .unwrap();
        let (voters, leader) = settled(cluster.node(1), 1).await;
        assert_eq!((voters, leader.as_str()), (names([to]), to));
        for position in 0..2 {
            write(cluster.node(position), &format!("m{round}-{position}")).await;
        }
        from = to.to_owned();
    }
    let found = models(cluster.node(1)).await.unwrap();
    assert_eq!(found.len(), 13, "{found:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manual_replica_and_leader_placement_is_pinned_until_a_rebalance() {
    let mut cluster = Nodes::start(3, 2).await;
    cluster.join();
    cluster.settled(4).await;
    let gateway = cluster.node(0);
    let (voters, _) = settled(gateway, 1).await;
    let from = voters.first().unwrap().clone();
    let non_voter = (1..=4)
        .map(|number| format!("n{number}"))
        .find(|node| !voters.contains(node))
        .unwrap();

    let error = move_replica(gateway.channel(), 1, &non_voter, &from)
        .await
        .unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
    assert!(
        error.message().contains("has no replica of g1"),
        "{}",
        error.message()
    );
    let error = move_replica(gateway.channel(), 9, &from, &non_voter)
        .await
        .unwrap_err();
    assert_eq!(error.code(), Code::NotFound);

    retry_while_unavailable(|| move_replica(gateway.channel(), 1, &from, &non_voter)).await;
    let (moved, _) = settled(gateway, 1).await;
    assert!(moved.contains(&non_voter) && !moved.contains(&from), "{moved:?}");
    let request = v1::TransferLeaderRequest {
        group: 1,
        to: non_voter.clone(),
    };
    retry_while_unavailable(|| {
        let request = request.clone();
        async move {
            ClusterClient::new(gateway.channel())
                .transfer_leader(request)
                .await
        }
    })
    .await;
    until("the chosen node leads", || async {
        (settled(gateway, 1).await.1 == non_voter).then_some(())
    })
    .await;
    let placement = show(gateway, 1).await.unwrap().placement.unwrap();
    assert!(placement.replicas_pinned && placement.leader_pinned && placement.made);

    let before = rebalance(gateway, true).await;
    assert!(
        show(gateway, 1).await.unwrap().placement.unwrap().replicas_pinned,
        "a dry run changes nothing"
    );
    assert_eq!(before, rebalance(gateway, false).await);
    assert!(!show(gateway, 1).await.unwrap().placement.unwrap().replicas_pinned);
    cluster.settled(4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_nodes_replicas_are_rebuilt_and_it_rejoins_safely() {
    let mut cluster = Nodes::empty();
    for number in 0..4 {
        let node = cluster.next_node().with(&["--dead-after", "12s"]);
        let position = if number == 0 { cluster.bootstrap(node, 2, 3) } else { cluster.join_as(node) };
        until("the node responds", || cluster.node(position).status()).await;
    }
    cluster.settled(4).await;
    write(cluster.node(0), "before").await;
    cluster.node_mut(1).kill();
    let rebuilt = until("the node is marked dead and its replicas have moved", || async {
        let status = cluster.node(0).status().await?;
        let dead = status.nodes.iter().find(|node| node.id == "n2")?;
        (dead.dead && dead.replicas == 0 && status.groups_without_leader == 0).then_some(status)
    })
    .await;
    let voters: u64 = rebuilt.nodes.iter().map(|node| node.replicas).sum();
    assert_eq!(voters, 9, "three groups of three voters: {:?}", rebuilt.nodes);
    write(cluster.node(0), "meanwhile").await;

    cluster.node_mut(1).start(None);
    until("no node is marked dead", || async {
        let status = cluster.node(0).status().await?;
        status.nodes.iter().all(|node| !node.dead).then_some(())
    })
    .await;
    cluster.settled(4).await;
    until("the node hosts replicas again", || async {
        let status = cluster.node(0).status().await?;
        let rejoined = status.nodes.iter().find(|node| node.id == "n2")?;
        (rejoined.replicas >= 2 && status.groups_moving == 0).then_some(())
    })
    .await;
    let found = until("the node responds", || models(cluster.node(1))).await;
    assert_eq!(found, names(["before", "meanwhile"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_needed_for_the_replication_factor_cannot_be_decommissioned() {
    let cluster = Nodes::start(3, 1).await;
    let request = v1::SetNodeStateRequest {
        node: "n3".to_owned(),
        state: v1::NodeState::Decommissioning.into(),
        allow_artifact_loss: false,
    };
    let error = ClusterClient::new(cluster.node(0).channel())
        .set_node_state(request)
        .await
        .unwrap_err();
    assert_eq!(error.code(), Code::FailedPrecondition);
    let expected = "without it each group would have 1 of 3 voters: add a node first";
    assert!(error.message().contains(expected), "{}", error.message());
}
