//! A mirror follows its source across restarts and log truncation, and can be promoted whether or not the source is reachable.

use covey_files::parse_timestamp;
use covey_proto::v1::features_client::FeaturesClient;
use covey_testkit::disk::any_file_contains;
use covey_testkit::nodes::{Node, Nodes, until};
use covey_testkit::process::assert_prints;
use tokio::process::{Child, Command};

use crate::backup::writer::{Writer, row};
use crate::backup::{covey, json, populate, succeeds};
use crate::features::definitions::{NOON, integer, push, table, text, timestamp};

/// A value that is erased.
const SECRET: &str = "Q7ZK4W9XJ2";

/// Returns the arguments of a `covey mirror` subcommand for the data directory of `node`.
fn mirror_args<'a>(subcommand: &'a str, node: &'a Node, endpoint: &'a str) -> [&'a str; 6] {
    [
        "mirror",
        subcommand,
        "--data-dir",
        node.dir().to_str().unwrap(),
        "--endpoint",
        endpoint,
    ]
}

fn follow(node: &Node, endpoint: &str) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_covey"));
    command
        .args(mirror_args("follow", node, endpoint))
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

/// Waits until the mirror has caught up to the current time, and returns that timestamp.
async fn caught_up(node: &Node) -> i64 {
    let now = jiff::Timestamp::now().as_microsecond();
    until("the mirror has caught up", || async {
        let status = covey(&[
            "mirror",
            "status",
            "--output",
            "json",
            "--data-dir",
            node.dir().to_str().unwrap(),
        ]);
        let status: serde_json::Value = serde_json::from_slice(&status.stdout).ok()?;
        let as_of = parse_timestamp(status["as_of"].as_str()?).unwrap().micros();
        (as_of >= now && status["lag_seconds"].is_number()).then_some(now)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promoting_a_mirror_under_load_keeps_acknowledged_rows_and_fences_the_source() {
    let old = Nodes::start(3, 4).await;
    let mut new = Nodes::empty();
    let source = old.node(1).endpoint();
    let first = new.next_node();
    let mut follower = follow(&first, &source);
    caught_up(&first).await;
    succeeds(&["--endpoint", &source, "namespace", "create", "later"]);
    populate(&mut FeaturesClient::new(old.node(0).channel())).await;
    let writer = Writer::start(old.node(0));
    writer.wait_for_progress().await;
    caught_up(&first).await;
    follower.kill().await.unwrap();
    let started = first.command("start").output().unwrap();
    assert_prints(&started, "is a mirror");

    let other = Nodes::start(1, 1).await;
    let rejected = covey(&mirror_args("promote", &first, &other.node(0).endpoint()));
    assert_prints(&rejected, "is not this cluster");
    writer.wait_for_progress().await;
    assert_eq!(json(&mirror_args("promote", &first, &source))["complete"], true);
    let written = writer.wait_for_rejection().await;
    new.resume(first);
    new.settled(1).await;
    assert_eq!(writer.stored_rows(new.node(0)).await, written);
    assert_eq!(
        writer.stored_rows(old.node(2)).await,
        written,
        "the old cluster still serves reads"
    );
    succeeds(&[
        "--endpoint",
        &new.node(0).endpoint(),
        "dataset",
        "verify",
        "late_flights",
    ]);

    let mut features = FeaturesClient::new(old.node(0).channel());
    let rejected = features.push(row(written)).await.unwrap_err();
    assert!(rejected.message().contains("fenced"), "{rejected}");
    FeaturesClient::new(new.node(0).channel())
        .push(row(written))
        .await
        .unwrap();
    assert_eq!(
        writer.stored_rows(new.node(0)).await,
        written + 1,
        "the new cluster does not treat the push as a duplicate"
    );
    succeeds(&["--endpoint", &source, "mirror", "fence", "--lift"]);
    features.push(row(written)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_survives_log_truncation_applies_erasures_and_replaces_a_lost_cluster() {
    let mut old = Nodes::start(1, 2).await;
    let mut new = Nodes::empty();
    let source = old.node(0).endpoint();
    let first = new.next_node();
    populate(&mut FeaturesClient::new(old.node(0).channel())).await;
    let secret = table([
        ("flight_id", vec![text("F1")]),
        ("event_time", vec![timestamp(NOON)]),
        ("departure", vec![timestamp(NOON)]),
        ("origin", vec![text(SECRET)]),
        ("hour", vec![integer(12)]),
    ]);
    FeaturesClient::new(old.node(0).channel())
        .push(push("flights", secret))
        .await
        .unwrap();
    let mut follower = follow(&first, &source);
    caught_up(&first).await;
    follower.kill().await.unwrap();
    assert!(any_file_contains(first.dir(), SECRET));

    // An erasure truncates the log of its group.
    let writer = Writer::start(old.node(0));
    writer.wait_for_progress().await;
    succeeds(&[
        "--endpoint",
        &source,
        "feature",
        "erase",
        "--entity",
        "flight_id=F1",
    ]);
    let mut follower = follow(&first, &source);
    let caught_up_at = caught_up(&first).await;
    old.node_mut(0).kill();
    follower.kill().await.unwrap();
    assert!(!any_file_contains(first.dir(), SECRET));

    let promote = mirror_args("promote", &first, &source);
    let rejected = covey(&promote);
    assert_prints(&rejected, "--accept-loss");
    assert_eq!(
        json(&[&promote[..], &["--accept-loss"]].concat())["complete"],
        false
    );
    new.resume(first);
    new.settled(1).await;
    assert!(writer.stored_rows(new.node(0)).await >= writer.acknowledged_before(caught_up_at));
}
