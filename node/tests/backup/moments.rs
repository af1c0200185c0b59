//! Backups taken under load are a consistent cut across all groups. Any point in time between two backups can be restored.

use std::path::Path;

use covey_files::{moment_of_text, moment_text};
use covey_proto::v1::features_client::FeaturesClient;
use covey_testkit::nodes::{Nodes, until};

use crate::backup::writer::Writer;
use crate::backup::{fill, json, printed, restore, succeeds};

/// Restores a single-node cluster.
async fn restored(backups: &Path, options: &[&str]) -> Nodes {
    let mut cluster = Nodes::empty();
    let first = cluster.plan();
    let restored = restore(&first, backups, options);
    assert!(restored.status.success(), "{}", printed(&restored));
    cluster.resume(first);
    cluster.settled(1).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_row_from_before_the_cut_or_a_chosen_moment_is_missing_and_none_from_after_it_is_there() {
    let mut lost = Nodes::start(3, 4).await;
    let (backups, endpoint) = (
        tempfile::tempdir().unwrap(),
        format!("http://{}", lost.node(1).api()),
    );
    let folder = backups.path().to_str().unwrap();
    let create = ["--endpoint", &endpoint, "backup", "create", folder];
    succeeds(&create);
    // The second backup's logs also cover all that follows: a namespace with new groups, the catalog, a file, and rows.
    succeeds(&["--endpoint", &endpoint, "namespace", "create", "later"]);
    fill(&mut FeaturesClient::new(lost.node(0).channel())).await;
    let writer = Writer::start(lost.node(0));
    writer.go_on().await;
    let chosen = jiff::Timestamp::now().as_microsecond();
    writer.go_on().await;
    until("there is a second backup", || async {
        crate::backup::covey(&create).status.success().then_some(())
    })
    .await;
    writer.go_on().await;
    (0..3).for_each(|position| lost.node_mut(position).kill());
    succeeds(&["backup", "verify", folder]);
    let listed = json(&["backup", "list", folder]);
    assert_eq!(listed[1]["from"], listed[0]["until"], "{listed}");
    let cut = moment_of_text(listed[1]["until"].as_str().unwrap())
        .unwrap()
        .micros();

    // One row may have been in flight.
    let cluster = restored(backups.path(), &[]).await;
    let found = writer.found_at(cluster.node(0)).await;
    assert!(
        (writer.before(cut)..=writer.before(cut) + 1).contains(&found),
        "{found}"
    );
    let cluster = restored(backups.path(), &["--as-of", &moment_text(chosen)]).await;
    let (found, written) = (writer.found_at(cluster.node(0)).await, writer.before(chosen));
    assert!((written..=written + 1).contains(&found), "{found} of {written}");
    let endpoint = format!("http://{}", cluster.node(0).api());
    succeeds(&["--endpoint", &endpoint, "dataset", "verify", "late_flights"]);
    succeeds(&["--endpoint", &endpoint, "namespace", "show", "later"]);

    let refused = restore(
        &cluster.plan(),
        backups.path(),
        &["--as-of", "2020-01-01T00:00:00Z"],
    );
    assert!(
        printed(&refused).contains("no two backups"),
        "{}",
        printed(&refused)
    );
}
