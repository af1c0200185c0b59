//! Disaster recovery: restoring a lost cluster from a backup, or failing over to its mirror.

mod mirror;
mod point_in_time;
mod writer;

use std::fs;
use std::path::Path;
use std::process::Output;

use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;
use covey_proto::v1::spine::{Kind, ViewSpine};
use covey_testkit::disk::any_file_contains;
use covey_testkit::nodes::{Node, Nodes, until};
use covey_testkit::process::{assert_prints, assert_success};
use covey_testkit::terminal::Terminal;
use tonic::transport::Channel;

use crate::features::definitions::{HOUR, NOON, catalog, flag, integer, push, table, text, timestamp, winds};

/// Enough airports to cover every group.
const AIRPORTS: usize = 24;

fn airport(number: usize) -> String {
    format!("A{number}")
}

fn covey(arguments: &[&str]) -> Output {
    Terminal::without_endpoint().with_tables().run(arguments)
}

fn succeeds(arguments: &[&str]) {
    assert_success(&covey(arguments));
}

fn json(arguments: &[&str]) -> serde_json::Value {
    Terminal::without_endpoint().json(arguments)
}

/// Reads every airport's wind and its window aggregates. Returns `None` until a starting node has the catalog.
async fn read(node: &Node) -> Option<v1::Table> {
    let entities = table([
        (
            "origin",
            (0..AIRPORTS).map(|number| text(&airport(number))).collect(),
        ),
        ("hour", vec![integer(12); AIRPORTS]),
    ]);
    let linearizable = v1::consistency::Kind::Linearizable(v1::consistency::Linearizable {});
    let request = v1::GetOnlineFeaturesRequest {
        service: "delays".to_owned(),
        entities: Some(entities),
        as_of_micros: vec![NOON + 1],
        consistency: Some(v1::Consistency {
            kind: Some(linearizable),
        }),
        packed: false,
        extended_statuses: true,
        max_input_lag_micros: None,
    };
    let mut features = FeaturesClient::new(node.channel());
    let reply = features.get_online_features(request).await.ok()?;
    reply.into_inner().features
}

/// Stores winds and flights, and builds a training set from them.
async fn populate(features: &mut FeaturesClient<Channel>) {
    features.apply_catalog(catalog()).await.unwrap();
    let names: Vec<String> = (0..AIRPORTS).map(airport).collect();
    let rows: Vec<(&str, i64, f64)> = (0..3)
        .flat_map(|hour| {
            names
                .iter()
                .map(move |name| (name.as_str(), -hour, hour as f64 + 0.5))
        })
        .collect();
    features.push(push("weather", winds(&rows))).await.unwrap();
    let flights = table([
        ("flight_id", names.iter().map(|name| text(name)).collect()),
        ("event_time", vec![timestamp(NOON); AIRPORTS]),
        ("departure", vec![timestamp(NOON); AIRPORTS]),
        ("origin", names.iter().map(|name| text(name)).collect()),
        ("hour", vec![integer(12); AIRPORTS]),
        (
            "late",
            (0..AIRPORTS).map(|number| flag(number % 2 == 0)).collect(),
        ),
    ]);
    features.push(push("flights", flights)).await.unwrap();
    let spine = ViewSpine {
        view: "flights".to_owned(),
        timestamp: "departure".to_owned(),
        from_micros: NOON - HOUR,
        until_micros: NOON + HOUR,
        keep_ties: false,
        at_arrival: false,
        filter: String::new(),
    };
    let spec = v1::DatasetSpec {
        negative_sampling: None,
        keep: Vec::new(),
        name: "late_flights".to_owned(),
        service: "delays".to_owned(),
        spine: Some(v1::Spine {
            kind: Some(Kind::View(spine)),
        }),
        label: "late".to_owned(),
    };
    let request = v1::BuildDatasetRequest {
        spec: Some(spec),
        ..Default::default()
    };
    let mut progress = features.build_dataset(request).await.unwrap().into_inner();
    while progress.message().await.unwrap().is_some() {}
}

/// Restores the newest backup into the directory of a new node.
fn restore(node: &Node, backups: &Path, options: &[&str]) -> Output {
    let mut command = node.command("restore");
    command.arg(backups).args(options).output().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_cluster_is_fully_restored_from_its_backup() {
    let mut lost = Nodes::start(3, 4).await;
    populate(&mut FeaturesClient::new(lost.node(0).channel())).await;
    let before = until("the winds can be read", || read(lost.node(0))).await;
    let backups = tempfile::tempdir().unwrap();
    let directory = backups.path().to_str().unwrap();
    let endpoint = lost.node(1).endpoint();
    let keys = tempfile::tempdir().unwrap();
    let key = keys.path().join("key");
    fs::write(&key, "5a".repeat(32)).unwrap();
    let with_key = ["--backup-key-file", key.to_str().unwrap()];
    let create = ["--endpoint", &endpoint, "backup", "create", directory];
    let created = covey(&[create.as_slice(), &with_key].concat());
    assert_success(&created);
    assert!(
        !any_file_contains(backups.path(), lost.node(0).peer()),
        "the backup is encrypted"
    );
    let verify = ["backup", "verify", directory];
    let verified = covey(&[verify.as_slice(), &with_key].concat());
    assert_success(&verified);
    // Two backups that start in the same second would have the same name.
    until("there is a second backup", || {
        let created = covey(&[create.as_slice(), &with_key].concat());
        std::future::ready(created.status.success().then_some(()))
    })
    .await;
    let listed = json(&["backup", "list", directory]);
    let number = |field: &str| listed[1][field].as_u64().unwrap();
    assert!(number("bytes_added") < number("bytes"), "{listed}");
    assert_prints(&covey(&verify), "--backup-key-file");
    for position in 0..3 {
        lost.node_mut(position).kill();
    }

    assert_recovers_from_one_node(&mut lost, &before).await;

    let mut cluster = Nodes::empty();
    let first = cluster.next_node();
    let restored = restore(&first, backups.path(), &with_key);
    assert_success(&restored);
    cluster.resume(first);
    cluster.settled(1).await;
    let after = until("the winds can be read again", || read(cluster.node(0))).await;
    assert_eq!(after, before);
    // The training set rebuilds to identical bytes because the logs resume at their previous positions.
    let mut features = FeaturesClient::new(cluster.node(0).channel());
    let verify = v1::VerifyDatasetRequest {
        name: "late_flights".to_owned(),
        version: 1,
    };
    let verified = features.verify_dataset(verify).await.unwrap().into_inner();
    assert!(verified.identical, "{verified:?}");

    // The cluster accepts writes and nodes like any other cluster.
    features
        .push(push("weather", winds(&[("A0", 1, 7.0)])))
        .await
        .unwrap();
    cluster.join();
    cluster.join();
    cluster.settled(3).await;
    let on_third_node = until("the third node knows the catalog", || read(cluster.node(2))).await;
    assert_eq!(on_third_node, before);
}

/// Recovers the cluster from the second node alone, after all nodes were killed.
async fn assert_recovers_from_one_node(lost: &mut Nodes, before: &v1::Table) {
    let recover = |lost: &Nodes, arguments: &[&str]| {
        let mut command = lost.node(1).command("recover");
        command.args(arguments).output().unwrap()
    };
    let dry_run = recover(lost, &[]);
    for part in ["g0: up to entry", "g4: up to entry", "nothing has changed"] {
        assert_prints(&dry_run, part);
    }
    let recovered = recover(lost, &["--accept-loss"]);
    assert_success(&recovered);
    lost.node_mut(1).start(None);
    let after = until("the winds can be read", || read(lost.node(1))).await;
    assert_eq!(&after, before);
    lost.node_mut(1).kill();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_backup_is_rejected_and_a_partially_restored_node_does_not_start() {
    let nodes = Nodes::start(1, 1).await;
    let backups = tempfile::tempdir().unwrap();
    let directory = backups.path().to_str().unwrap();
    let endpoint = nodes.node(0).endpoint();
    let created = covey(&["--endpoint", &endpoint, "backup", "create", directory]);
    assert_success(&created);

    assert!(
        any_file_contains(backups.path(), nodes.node(0).peer()),
        "a backup without a key is not encrypted"
    );

    // Files shared between backups are stored in subdirectories named by a two-character prefix.
    let first_entry = |directory: &Path| fs::read_dir(directory).unwrap().next().unwrap().unwrap().path();
    let file = first_entry(&first_entry(&backups.path().join("files")));
    let intact = fs::read(&file).unwrap();
    let mut corrupt = intact.clone();
    corrupt[intact.len() / 2] ^= 1;
    fs::write(&file, corrupt).unwrap();
    let verified = covey(&["backup", "verify", directory]);
    assert_prints(&verified, "hashes to");

    let root = tempfile::tempdir().unwrap();
    let node = Node::new(root.path(), 1);
    assert!(!restore(&node, backups.path(), &[]).status.success());
    let started = node.command("start").output().unwrap();
    assert_prints(&started, "was interrupted");
    fs::write(&file, intact).unwrap();
    let restored = restore(&node, backups.path(), &[]);
    assert_success(&restored);
    let again = restore(&node, backups.path(), &[]);
    assert_prints(&again, "already exists");
}
