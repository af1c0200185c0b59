//! Raising and lowering the replication factor of a running cluster loses no acknowledged writes.

use std::cell::Cell;
use std::collections::BTreeSet;

use covey_testkit::nodes::{Node, Nodes, until};
use covey_testkit::process::combined_output;
use covey_testkit::terminal::Terminal;
use tokio::process::Command;

use crate::moves::{models, settled, write};

/// Runs a command, retrying during leader changes. Returns its exit code and combined output.
async fn covey(node: &Node, line: &str) -> (i32, String) {
    let terminal = Terminal::new(node)
        .with_tables()
        .with_variable("COVEY_USER", "ada");
    until(line, || async {
        let output = Command::from(terminal.command(line)).output().await.unwrap();
        let combined = combined_output(&output);
        Some((output.status.code().unwrap(), combined)).filter(|(code, _)| *code != 3)
    })
    .await
}

async fn succeeds(node: &Node, line: &str) -> String {
    let (code, combined) = covey(node, line).await;
    assert_eq!(code, 0, "{line}: {combined}");
    combined
}

async fn fails_with(node: &Node, line: &str, expected: &str) {
    let (code, combined) = covey(node, line).await;
    assert!(code != 0 && combined.contains(expected), "{line}: {combined}");
}

/// Sets the factor while models are written, and returns their names.
async fn set_while_writing(node: &Node, factor: usize) -> BTreeSet<String> {
    let is_set = Cell::new(false);
    let setting = async {
        succeeds(node, &format!("replication-factor {factor} --force --wait 60s")).await;
        is_set.set(true);
    };
    let writing = async {
        let mut written = BTreeSet::new();
        while !is_set.get() {
            let name = format!("m{factor}-{}", written.len());
            write(node, &name).await;
            written.insert(name);
        }
        written
    };
    let ((), written) = tokio::join!(setting, writing);
    for group in 0..=2 {
        assert_eq!(settled(node, group).await.0.len(), factor, "group {group}");
    }
    written
}

async fn assert_models(node: &Node, written: &BTreeSet<String>) {
    assert_eq!(&until("the models are listed", || models(node)).await, written);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_a_factor_raised_to_five_any_two_nodes_may_be_lost() {
    let mut cluster = Nodes::start(3, 2).await;
    fails_with(cluster.node(0), "replication-factor 5", "add 2 first").await;
    fails_with(cluster.node(0), "replication-factor 4", "4 is not an odd number").await;
    cluster.join();
    cluster.join();
    cluster.settled(5).await;
    let mut written = set_while_writing(cluster.node(0), 5).await;
    let audit_log = succeeds(
        cluster.node(0),
        "audit list --user ada --object cluster --output json",
    )
    .await;
    assert!(audit_log.contains(r#""outcome": "done""#), "{audit_log}");

    cluster.node_mut(0).kill();
    cluster.node_mut(1).kill();
    write(cluster.node(2), "without-two").await;
    written.insert("without-two".to_owned());
    assert_models(cluster.node(2), &written).await;
    fails_with(
        cluster.node(2),
        "replication-factor 3",
        "node `n1` is not responding",
    )
    .await;

    cluster.node_mut(0).start(None);
    cluster.node_mut(1).start(None);
    assert_eq!(cluster.settled(5).await.replication_factor, 5);
    written.extend(set_while_writing(cluster.node(2), 3).await);
    assert_models(cluster.node(0), &written).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_of_three_shrinks_to_one_node_and_grows_again() {
    let mut cluster = Nodes::start(3, 2).await;
    fails_with(cluster.node(0), "replication-factor 1", "use force").await;
    let mut written = set_while_writing(cluster.node(0), 1).await;
    for node in ["n2", "n3"] {
        succeeds(cluster.node(0), &format!("node decommission {node} --wait 60s")).await;
        until("the node is removed", || async {
            (covey(cluster.node(0), &format!("node remove {node}")).await.0 == 0).then_some(())
        })
        .await;
    }
    (0..3).for_each(|position| cluster.node_mut(position).kill());
    cluster.node_mut(0).start(None);
    assert_eq!(cluster.settled(1).await.replication_factor, 1);
    assert_models(cluster.node(0), &written).await;

    cluster.join();
    cluster.join();
    cluster.settled(3).await;
    written.extend(set_while_writing(cluster.node(0), 3).await);
    cluster.node_mut(0).kill();
    assert_models(cluster.node(3), &written).await;
}
