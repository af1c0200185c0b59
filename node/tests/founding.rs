//! A node that is started with the name of a cluster initialises that cluster if its directory is empty, as under Compose and
//! systemd. Otherwise it keeps its data.

use std::process::{Child, Stdio};

use covey_testkit::nodes::{Node, until};

/// A process that is killed on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // An error means that the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn start(node: &Node, name: &str) -> Running {
    let mut command = node.command("start");
    command
        .env("COVEY_INIT", name)
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    Running(command.spawn().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_makes_its_cluster_when_it_first_starts_and_no_second_one() {
    let root = tempfile::tempdir().unwrap();
    let node = Node::new(root.path(), 1);
    let first = start(&node, "flights");
    let made = until("the node has initialized its cluster", || node.status()).await;
    assert_eq!((made.name.as_str(), made.nodes.len()), ("flights", 1));
    drop(first);

    let _again = start(&node, "another");
    let kept = until("the node is back", || node.status()).await;
    assert_eq!((kept.name, kept.id), (made.name, made.id));
}
