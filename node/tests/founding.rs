//! A node that is started with the name of a cluster initialises that cluster if its directory is empty, as under Compose and
//! systemd. Otherwise it keeps its data.

use covey_testkit::nodes::{Node, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_initializes_its_cluster_only_on_first_start() {
    let root = tempfile::tempdir().unwrap();
    let mut node = Node::new(root.path(), 1);
    node.set_variable("COVEY_INIT", "flights");
    node.start(None);
    let initial = until("the node has initialized its cluster", || node.status()).await;
    assert_eq!((initial.name.as_str(), initial.nodes.len()), ("flights", 1));
    node.kill();

    node.set_variable("COVEY_INIT", "another");
    node.start(None);
    let restarted = until("the node is back", || node.status()).await;
    assert_eq!((restarted.name, restarted.id), (initial.name, initial.id));
}
