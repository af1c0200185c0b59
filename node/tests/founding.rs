//! A node that is started with the name of a cluster initialises that cluster if its directory is empty, as under Compose and
//! systemd. Otherwise it keeps its data.

use std::process::{Child, Stdio};

use covey_testkit::nodes::{Node, until};

/// A process that is killed on drop.
struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // An error means that the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn start(node: &Node, name: &str) -> ChildGuard {
    let mut command = node.command("start");
    command
        .env("COVEY_INIT", name)
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    ChildGuard(command.spawn().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_initializes_its_cluster_only_on_first_start() {
    let root = tempfile::tempdir().unwrap();
    let node = Node::new(root.path(), 1);
    let first = start(&node, "flights");
    let initial = until("the node has initialized its cluster", || node.status()).await;
    assert_eq!((initial.name.as_str(), initial.nodes.len()), ("flights", 1));
    drop(first);

    let _again = start(&node, "another");
    let restarted = until("the node is back", || node.status()).await;
    assert_eq!((restarted.name, restarted.id), (initial.name, initial.id));
}
