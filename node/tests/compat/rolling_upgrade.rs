//! Rolling upgrade of three nodes from a release to the built binary, as in the upgrade guide, while clients write and request
//! predictions. If finalization raises the cluster version, the old release must be rejected.

use std::path::Path;
use std::time::Instant;

use covey_state::ClusterVersion;
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::terminal::Terminal;

use crate::compat::fixture;
use crate::compat::load::{Fleet, Load};
use crate::compat::release::{self, QuerySet, Release};
use crate::compat::responses::{CliResponse, assert_compatible};

/// The number of nodes.
const NODES: usize = 3;
/// The message with which a 0.1 leader skips comparing replicas across releases.
const COMPARISON_SKIPPED: &str = "when all nodes are upgraded";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs releases"]
async fn a_rolling_upgrade_under_load_loses_no_rows_or_predictions() {
    for release in release::all() {
        let root = tempfile::tempdir().unwrap();
        let released = release.covey(root.path());
        let mut cluster = three_nodes(&release, &released).await;
        let terminal = Terminal::with_binary(&released, cluster.node(0));
        fixture::create(&terminal, cluster.node(0), NODES).await;
        release.wait_for_projects(&terminal, &[]).await;
        let before = query_all(&release, &terminal);
        let was_current = has_current_version(&terminal);

        let fleet = Fleet::new(&cluster, NODES);
        let load = Load::start(&fleet);
        let started = Instant::now();
        for position in 0..NODES {
            replace(&mut cluster, position, &fleet).await;
            load.assert_running();
            compare_replicas(&cluster, position).await;
            if position + 1 < NODES {
                finalize_early(&Terminal::new(cluster.node(NODES - 1)), was_current);
            }
        }
        let raised_to = finalize(&Terminal::new(cluster.node(0)));
        assert_eq!(raised_to.is_none(), was_current, "{}", release.commit);
        compare_replicas(&cluster, NODES - 1).await;
        let summary = load.stop().await;
        println!(
            "{} rows and {} predictions in {:?}; {} requests went to a second node",
            summary.rows(),
            summary.predictions,
            started.elapsed(),
            fleet.retries()
        );
        if let Some(version) = raised_to {
            assert_release_is_rejected(&mut cluster, &released, version).await;
        }
        for position in 0..NODES {
            let node = cluster.node(position);
            summary.assert_stored_on(node).await;
            let terminal = Terminal::new(node);
            release.wait_for_projects(&terminal, &[]).await;
            assert_compatible(&release.commit, &before, || query_all(&release, &terminal));
        }
        fixture::label_after_upgrade(&Terminal::new(cluster.node(0)));
    }
}

/// A cluster that runs the released binary and begins with the release's stored data.
async fn three_nodes(release: &Release, released: &Path) -> Nodes {
    let mut cluster = Nodes::empty();
    for position in 0..NODES {
        let mut node = cluster.next_node();
        node.set_binary(released);
        if position == 0 {
            release.data(node.dir());
            cluster.resume(node);
            until("the first node to respond", || cluster.status()).await;
        } else {
            cluster.join_as(node);
        }
    }
    cluster.settled(NODES).await;
    cluster
}

fn query_all(release: &Release, terminal: &Terminal) -> Vec<CliResponse> {
    [release.query(terminal, QuerySet::Data), fixture::query(terminal)].concat()
}

/// Replaces the binary of a node with the commands that an operator uses.
async fn replace(cluster: &mut Nodes, position: usize, fleet: &Fleet) {
    let id = id_of(cluster, position).await;
    let other = Terminal::new(cluster.node((position + 1) % NODES));
    other.succeeds(&["node", "drain", &id]);

    fleet.begin_replacement(position);
    restart_with(cluster, position, Path::new(env!("CARGO_BIN_EXE_covey"))).await;
    other.succeeds(&["node", "wait", &id]);
    fleet.end_replacement(position);

    other.succeeds(&["node", "undrain", &id]);
    until("the node to lead groups again", || async {
        let status = cluster.settled(NODES).await;
        let node = status.nodes.into_iter().find(|node| node.id == id)?;
        (node.leaders > 0).then_some(())
    })
    .await;
}

/// Stops a node and restarts it with another binary.
async fn restart_with(cluster: &mut Nodes, position: usize, covey: &Path) {
    let node = cluster.node_mut(position);
    assert!(node.stop().await, "{}", node.log());
    node.set_binary(covey);
    node.start(None);
}

/// The id of a node in the cluster. Nodes that join at the same time may get their ids in any order.
async fn id_of(cluster: &Nodes, position: usize) -> String {
    let api = cluster.node(position).api();
    let status = cluster.status().await.unwrap();
    let node = status.nodes.into_iter().find(|node| node.api_addr == api);
    node.unwrap().id
}

/// Runs `covey verify` for each group. The replicas must be equal, whichever release runs them, or the leader's release must
/// report that it does not compare them. Once the last node is replaced, every group must be compared.
async fn compare_replicas(cluster: &Nodes, replaced: usize) {
    let terminal = Terminal::new(cluster.node(replaced));
    let groups = cluster.settled(NODES).await.groups;
    let mut compared = 0;
    for group in 0..=groups {
        let name = format!("g{group}");
        compared += until("the replicas of a group to be compared", || async {
            let output = terminal.run(&["verify", "--group", &name]);
            let stderr = String::from_utf8_lossy(&output.stderr);
            match output.status.code() {
                Some(0) => Some(1),
                // The comparison is temporarily unavailable, e.g. after a leader change.
                Some(3) => None,
                _ if replaced + 1 < NODES && stderr.contains(COMPARISON_SKIPPED) => Some(0),
                _ => panic!("{name}: {stderr}"),
            }
        })
        .await;
    }
    let expected = if replaced + 1 < NODES { 1 } else { groups + 1 };
    assert!(
        compared >= expected,
        "{compared} of {groups} groups were compared"
    );
}

/// Whether the cluster already has the build's cluster version. Release 0.1 cannot report its version.
fn has_current_version(terminal: &Terminal) -> bool {
    let output = terminal.run(&["upgrade", "status"]);
    let status: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    status["cluster_version"] == ClusterVersion::CURRENT.get()
}

/// Finalizing through a node that still runs the release must fail, unless there is no version to raise.
fn finalize_early(old_node: &Terminal, was_current: bool) {
    let early = old_node.run(&["upgrade", "finalize"]);
    assert_eq!(
        early.status.success(),
        was_current,
        "finalizing through an old node: {early:?}"
    );
}

/// Finalizes the upgrade. Returns the new cluster version if that raised it.
fn finalize(terminal: &Terminal) -> Option<u64> {
    let before = terminal.json(&["upgrade", "status"]);
    let after = terminal.json(&["upgrade", "finalize"]);
    assert_eq!(after["cluster_version"], before["newest_version"], "{after}");
    (after["cluster_version"] != before["cluster_version"])
        .then(|| after["cluster_version"].as_u64().unwrap())
}

/// The released binary must refuse to start in the directory of a finalized node and must not join as a new node; both errors
/// give the reason.
async fn assert_release_is_rejected(cluster: &mut Nodes, released: &Path, version: u64) {
    const LAST: usize = NODES - 1;
    let identity = cluster.node(LAST).dir().join("identity.json");
    until("the node to persist the cluster version", || async {
        let written = std::fs::read_to_string(&identity).unwrap();
        let written: serde_json::Value = serde_json::from_str(&written).unwrap();
        (written["cluster_version"] == version).then_some(())
    })
    .await;
    restart_with(cluster, LAST, released).await;
    let node = cluster.node_mut(LAST);
    assert!(
        !node.wait_for_exit().await,
        "the old release must not start after finalization"
    );
    // Release 0.1 rejects the field as unknown; later releases report its value.
    let reasons = [
        "unknown field `cluster_version`".to_owned(),
        format!("belongs to a cluster at version {version}"),
    ];
    let log = node.log();
    assert!(reasons.iter().any(|reason| log.contains(reason)), "{log}");
    node.set_binary(Path::new(env!("CARGO_BIN_EXE_covey")));
    node.start(None);

    let mut old_node = cluster.next_node();
    old_node.set_binary(released);
    old_node.start(Some(cluster.node(0).api()));
    until("the cluster to reject the release", || async {
        old_node.log().contains("too old").then_some(())
    })
    .await;
    old_node.kill();
    let status = cluster.settled(NODES).await;
    assert_eq!(status.nodes.len(), NODES, "no other node joined");
}
