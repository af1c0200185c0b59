//! One of three nodes dies during writes: every acknowledged row must be stored exactly once.

mod full_disk;
pub(crate) mod receiver;

use std::time::Duration;

use covey_proto::v1;
use covey_proto::v1::cluster_client::ClusterClient;
use covey_proto::v1::features_client::FeaturesClient;
use covey_testkit::leader::leader_of;
use covey_testkit::nodes::{Node, Nodes, until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::features::definitions::{NOON, catalog, integer, push, table, text, winds};

/// The number of airports; enough that every group has some.
const AIRPORTS: usize = 16;

fn airport(number: usize) -> String {
    format!("A{}", number % AIRPORTS)
}

/// The push with this sequence number, with one row for each airport.
fn sequenced_push(number: u64) -> v1::PushRequest {
    let airports: Vec<String> = (0..AIRPORTS).map(airport).collect();
    let rows: Vec<(&str, i64, f64)> = airports
        .iter()
        .map(|name| (name.as_str(), 0, number as f64))
        .collect();
    v1::PushRequest {
        producer: "station".to_owned(),
        sequence: number,
        ..push("weather", winds(&rows))
    }
}

/// Retries a push through the given nodes until one acknowledges it.
async fn push_until_acknowledged(nodes: &[&Node], request: v1::PushRequest) {
    let mut attempt = 0;
    let reply = until("a push to be acknowledged", || {
        attempt += 1;
        let mut features = FeaturesClient::new(nodes[attempt % nodes.len()].channel());
        let request = request.clone();
        // This output appears only if the test fails.
        async move {
            features
                .push(request)
                .await
                .inspect_err(|status| println!("{status}"))
                .ok()
        }
    })
    .await;
    assert_eq!(reply.into_inner().accepted, AIRPORTS as u64);
}

/// The number of rows in each airport's window, according to this node's own replicas.
async fn window_counts(node: &Node) -> Option<Vec<v1::Value>> {
    let airports = || (0..AIRPORTS).map(|number| text(&airport(number))).collect();
    let entities = table([
        ("origin", airports()),
        ("hour", (0..AIRPORTS).map(|_| integer(12)).collect()),
    ]);
    let local = v1::consistency::Kind::Local(v1::consistency::Local {});
    let request = v1::GetOnlineFeaturesRequest {
        service: "delays".to_owned(),
        entities: Some(entities),
        as_of_micros: vec![NOON + 1],
        consistency: Some(v1::Consistency { kind: Some(local) }),
        packed: false,
        extended_statuses: true,
        max_input_lag_micros: None,
    };
    let mut features = FeaturesClient::new(node.channel());
    let columns = features
        .get_online_features(request)
        .await
        .ok()?
        .into_inner()
        .features?
        .columns;
    let count = columns
        .into_iter()
        .find(|column| column.name == "weather__wind_count_3h")?;
    Some(count.values)
}

/// Waits until every node has this number of rows for each airport. A greater number fails the test.
async fn assert_all_nodes_have(cluster: &Nodes, rows: u64) {
    let expected = vec![integer(rows.cast_signed()); AIRPORTS];
    for position in 0..3 {
        let node = cluster.node(position);
        let at_least = |counts: &Vec<v1::Value>| {
            let number = |value: &v1::Value| match value.kind {
                Some(v1::value::Kind::Int64Value(number)) => number,
                _ => 0,
            };
            counts.iter().all(|count| number(count) >= rows.cast_signed())
        };
        let counts = until("every acknowledged row to be replicated", || async {
            window_counts(node).await.filter(at_least)
        })
        .await;
        assert_eq!(counts, expected, "node {position}");
    }
}

/// Reads a metric from a node.
async fn metric_value(node: &Node, name: &str) -> Option<f64> {
    let mut stream = TcpStream::connect(node.api()).await.ok()?;
    let request = format!(
        "GET /metrics HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n",
        node.api()
    );
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await.ok()?;
    let line = response.lines().find(|line| line.starts_with(name))?;
    line.rsplit(' ').next()?.parse().ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_node_receives_a_snapshot_and_no_acknowledged_row_is_lost() {
    let mut cluster = Nodes::start_with(3, 2, &["--snapshot-every", "40"]).await;
    FeaturesClient::new(cluster.node(0).channel())
        .apply_catalog(catalog())
        .await
        .unwrap();
    for number in 1..=10 {
        push_until_acknowledged(&[cluster.node(0), cluster.node(1)], sequenced_push(number)).await;
    }
    cluster.node_mut(1).kill();
    // Each push adds a log entry in both groups, so the log that the dead node needs is truncated meanwhile.
    for number in 11..=150 {
        push_until_acknowledged(&[cluster.node(0), cluster.node(2)], sequenced_push(number)).await;
    }
    cluster.node_mut(1).start(None);
    cluster.settled(3).await;
    push_until_acknowledged(&[cluster.node(1)], sequenced_push(151)).await;
    assert_all_nodes_have(&cluster, 151).await;
    let received = metric_value(cluster.node(1), "covey_raft_snapshots_received_total").await;
    assert!(received.is_some_and(|snapshots| snapshots >= 1.0), "{received:?}");
    assert_draining_transfers_leadership(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_exits_with_an_error_when_log_sync_fails() {
    assert_exits_on_write_failure("raftdb::before_sync=40*off->return").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_exits_with_an_error_when_a_state_write_fails() {
    assert_exits_on_write_failure("statedb::write=60*off->return").await;
}

/// The node must exit and report the reason. After a restart it must have every row that was acknowledged meanwhile.
async fn assert_exits_on_write_failure(fault: &str) {
    let mut cluster = Nodes::start(3, 2).await;
    FeaturesClient::new(cluster.node(0).channel())
        .apply_catalog(catalog())
        .await
        .unwrap();
    let broken = cluster.node_mut(1);
    broken.kill();
    broken.set_fail_points(fault);
    broken.start(None);
    broken.set_fail_points("");

    let mut pushes = 0;
    let exited = tokio::time::timeout(Duration::from_secs(90), async {
        while cluster.node_mut(1).is_running() {
            pushes += 1;
            push_until_acknowledged(&[cluster.node(0), cluster.node(2)], sequenced_push(pushes)).await;
        }
    });
    exited.await.expect("a node that cannot write exits");
    assert!(
        !cluster.node_mut(1).wait_for_exit().await,
        "the exit status must be nonzero"
    );
    let log = cluster.node(1).log();
    assert!(log.contains("restart the node"), "{log}");

    cluster.node_mut(1).start(None);
    cluster.settled(3).await;
    assert_all_nodes_have(&cluster, pushes).await;
}

/// A draining node must lead no group, rows must still be acknowledged, and afterwards the node must lead groups again.
async fn assert_draining_transfers_leadership(cluster: &Nodes) {
    let set = async |state: v1::NodeState| {
        let request = v1::SetNodeStateRequest {
            node: "n1".to_owned(),
            state: state.into(),
            allow_artifact_loss: false,
        };
        ClusterClient::new(cluster.node(2).channel())
            .set_node_state(request)
            .await
            .unwrap();
    };
    let leader_count = async || {
        let status = cluster.node(2).status().await?;
        if status.groups_without_leader > 0 {
            return None;
        }
        status
            .nodes
            .into_iter()
            .find(|node| node.id == "n1")
            .map(|node| node.leaders)
    };
    set(v1::NodeState::Draining).await;
    until("the draining node to lead nothing", || async {
        leader_count().await.filter(|leader_count| *leader_count == 0)
    })
    .await;
    for number in 152..=156 {
        push_until_acknowledged(&[cluster.node(0), cluster.node(2)], sequenced_push(number)).await;
    }
    assert_all_nodes_have(cluster, 156).await;
    assert_eq!(leader_count().await, Some(0));
    set(v1::NodeState::Active).await;
    until("the node to lead again", || async {
        leader_count().await.filter(|leader_count| *leader_count > 0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_same_push_through_several_nodes_while_the_leader_dies_counts_once() {
    let mut cluster = Nodes::start(3, 2).await;
    FeaturesClient::new(cluster.node(0).channel())
        .apply_catalog(catalog())
        .await
        .unwrap();
    let rounds = 60;
    for number in 1..=rounds {
        if number == rounds / 2 {
            // The same push is in flight through all three nodes when one of them dies.
            let in_flight: Vec<_> = (0..3)
                .map(|position| {
                    let mut features = FeaturesClient::new(cluster.node(position).channel());
                    tokio::spawn(async move { features.push(sequenced_push(number)).await.is_ok() })
                })
                .collect();
            let leader = leader_of(&cluster, 1).await;
            cluster.node_mut(leader).kill();
            push_until_acknowledged(&survivors(&cluster, leader), sequenced_push(number)).await;
            for push in in_flight {
                // Whether or not it was acknowledged, the push must count exactly once.
                push.await.unwrap();
            }
            for number in number + 1..number + 10 {
                push_until_acknowledged(&survivors(&cluster, leader), sequenced_push(number)).await;
            }
            cluster.node_mut(leader).start(None);
            cluster.settled(3).await;
        }
        // The pushes that followed the kill are sent a second time here.
        let all: Vec<&Node> = (0..3).map(|position| cluster.node(position)).collect();
        for node in &all {
            push_until_acknowledged(&[node], sequenced_push(number)).await;
        }
    }
    assert_all_nodes_have(&cluster, rounds).await;
}

fn survivors(cluster: &Nodes, dead: usize) -> Vec<&Node> {
    (0..3)
        .filter(|position| *position != dead)
        .map(|position| cluster.node(position))
        .collect()
}
