//! Backups taken under load are a consistent cut across all groups. Any point in time between two backups can be restored.

use std::path::Path;

use covey_files::{format_timestamp, parse_timestamp};
use covey_proto::v1::features_client::FeaturesClient;
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::process::{assert_prints, assert_success};

use crate::backup::writer::Writer;
use crate::backup::{json, populate, restore, succeeds};

/// Restores a single-node cluster.
async fn restore_cluster(backups: &Path, options: &[&str]) -> Nodes {
    let mut cluster = Nodes::empty();
    let first = cluster.next_node();
    let restored = restore(&first, backups, options);
    assert_success(&restored);
    cluster.resume(first);
    cluster.settled(1).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_contains_exactly_the_rows_written_before_the_restore_point() {
    let mut lost = Nodes::start(3, 4).await;
    let backups = tempfile::tempdir().unwrap();
    let endpoint = lost.node(1).endpoint();
    let directory = backups.path().to_str().unwrap();
    let create = ["--endpoint", &endpoint, "backup", "create", directory];
    succeeds(&create);
    // The second backup's logs also cover all that follows: a namespace with new groups, the catalog, a file, and rows.
    succeeds(&["--endpoint", &endpoint, "namespace", "create", "later"]);
    populate(&mut FeaturesClient::new(lost.node(0).channel())).await;
    let writer = Writer::start(lost.node(0));
    writer.wait_for_progress().await;
    let restore_point = jiff::Timestamp::now().as_microsecond();
    writer.wait_for_progress().await;
    until("there is a second backup", || async {
        crate::backup::covey(&create).status.success().then_some(())
    })
    .await;
    writer.wait_for_progress().await;
    (0..3).for_each(|position| lost.node_mut(position).kill());
    succeeds(&["backup", "verify", directory]);
    let listed = json(&["backup", "list", directory]);
    assert_eq!(listed[1]["from"], listed[0]["until"], "{listed}");
    let cut = parse_timestamp(listed[1]["until"].as_str().unwrap())
        .unwrap()
        .micros();

    // One row may have been in flight.
    let cluster = restore_cluster(backups.path(), &[]).await;
    let found = writer.stored_rows(cluster.node(0)).await;
    assert!(
        (writer.acknowledged_before(cut)..=writer.acknowledged_before(cut) + 1).contains(&found),
        "{found}"
    );
    let cluster = restore_cluster(backups.path(), &["--as-of", &format_timestamp(restore_point)]).await;
    let found = writer.stored_rows(cluster.node(0)).await;
    let written = writer.acknowledged_before(restore_point);
    assert!((written..=written + 1).contains(&found), "{found} of {written}");
    let endpoint = cluster.node(0).endpoint();
    succeeds(&["--endpoint", &endpoint, "dataset", "verify", "late_flights"]);
    succeeds(&["--endpoint", &endpoint, "namespace", "show", "later"]);

    let rejected = restore(
        &cluster.next_node(),
        backups.path(),
        &["--as-of", "2020-01-01T00:00:00Z"],
    );
    assert_prints(&rejected, "no two backups");
}
