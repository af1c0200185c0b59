//! A mirror follows its source across restarts and log truncation, and can be promoted whether or not the source is reachable.

use covey_files::moment_of_text;
use covey_proto::v1::features_client::FeaturesClient;
use covey_testkit::nodes::{Node, Nodes, until};
use tokio::process::{Child, Command};

use crate::backup::writer::{Writer, row};
use crate::backup::{covey, fill, json, printed, succeeds, tells};
use crate::features::definitions::{NOON, integer, moment, push, table, text};

/// A value that is erased.
const SECRET: &str = "Q7ZK4W9XJ2";

fn endpoint(node: &Node) -> String {
    format!("http://{}", node.api())
}

/// Returns the arguments of a `covey mirror` subcommand for the data directory of `node`.
fn verb<'a>(verb: &'a str, node: &'a Node, endpoint: &'a str) -> [&'a str; 6] {
    [
        "mirror",
        verb,
        "--data-dir",
        node.dir().to_str().unwrap(),
        "--endpoint",
        endpoint,
    ]
}

fn follow(node: &Node, endpoint: &str) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_covey"));
    command
        .args(verb("follow", node, endpoint))
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

/// Waits until the mirror has caught up to the current time, and returns that timestamp.
async fn caught_up(node: &Node) -> i64 {
    let now = jiff::Timestamp::now().as_microsecond();
    until("the mirror has caught up", || async {
        let told = covey(&[
            "mirror",
            "status",
            "--output",
            "json",
            "--data-dir",
            node.dir().to_str().unwrap(),
        ]);
        let told: serde_json::Value = serde_json::from_slice(&told.stdout).ok()?;
        let as_of = moment_of_text(told["as_of"].as_str()?).unwrap().micros();
        (as_of >= now && told["lag_seconds"].is_number()).then_some(now)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_that_takes_over_under_load_has_every_acknowledged_row_and_the_old_cluster_takes_no_more() {
    let (old, mut new) = (Nodes::start(3, 4).await, Nodes::empty());
    let (source, first) = (endpoint(old.node(1)), new.plan());
    let mut following = follow(&first, &source);
    caught_up(&first).await;
    succeeds(&["--endpoint", &source, "namespace", "create", "later"]);
    fill(&mut FeaturesClient::new(old.node(0).channel())).await;
    let writer = Writer::start(old.node(0));
    writer.go_on().await;
    caught_up(&first).await;
    following.kill().await.unwrap();
    let started = first.command("start").output().unwrap();
    assert!(printed(&started).contains("is a mirror"), "{}", printed(&started));

    let other = Nodes::start(1, 1).await;
    let refused = covey(&verb("promote", &first, &endpoint(other.node(0))));
    assert!(
        printed(&refused).contains("is not this cluster"),
        "{}",
        printed(&refused)
    );
    writer.go_on().await;
    assert_eq!(json(&verb("promote", &first, &source))["complete"], true);
    let written = writer.refused().await;
    new.resume(first);
    new.settled(1).await;
    assert_eq!(writer.found_at(new.node(0)).await, written);
    assert_eq!(
        writer.found_at(old.node(2)).await,
        written,
        "the old cluster still serves reads"
    );
    succeeds(&[
        "--endpoint",
        &endpoint(new.node(0)),
        "dataset",
        "verify",
        "late_flights",
    ]);

    let mut features = FeaturesClient::new(old.node(0).channel());
    let refused = features.push(row(written)).await.unwrap_err();
    assert!(refused.message().contains("fenced"), "{refused}");
    FeaturesClient::new(new.node(0).channel())
        .push(row(written))
        .await
        .unwrap();
    assert_eq!(
        writer.found_at(new.node(0)).await,
        written + 1,
        "the new cluster does not treat the push as a duplicate"
    );
    succeeds(&["--endpoint", &source, "mirror", "fence", "--lift"]);
    features.push(row(written)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_gets_over_a_cut_log_forgets_what_is_erased_and_takes_over_from_a_lost_cluster() {
    let (mut old, mut new) = (Nodes::start(1, 2).await, Nodes::empty());
    let (source, first) = (endpoint(old.node(0)), new.plan());
    fill(&mut FeaturesClient::new(old.node(0).channel())).await;
    let secret = table([
        ("flight_id", vec![text("F1")]),
        ("event_time", vec![moment(NOON)]),
        ("departure", vec![moment(NOON)]),
        ("origin", vec![text(SECRET)]),
        ("hour", vec![integer(12)]),
    ]);
    FeaturesClient::new(old.node(0).channel())
        .push(push("flights", secret))
        .await
        .unwrap();
    let mut following = follow(&first, &source);
    caught_up(&first).await;
    following.kill().await.unwrap();
    assert!(tells(first.dir(), SECRET));

    // An erasure truncates the log of its group.
    let writer = Writer::start(old.node(0));
    writer.go_on().await;
    succeeds(&[
        "--endpoint",
        &source,
        "feature",
        "erase",
        "--entity",
        "flight_id=F1",
    ]);
    let mut following = follow(&first, &source);
    let safe = caught_up(&first).await;
    old.node_mut(0).kill();
    following.kill().await.unwrap();
    assert!(!tells(first.dir(), SECRET));

    let promote = verb("promote", &first, &source);
    let refused = covey(&promote);
    assert!(
        printed(&refused).contains("--accept-loss"),
        "{}",
        printed(&refused)
    );
    assert_eq!(
        json(&[&promote[..], &["--accept-loss"]].concat())["complete"],
        false
    );
    new.resume(first);
    new.settled(1).await;
    assert!(writer.found_at(new.node(0)).await >= writer.before(safe));
}
