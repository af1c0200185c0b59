//! Clock skew on real nodes: the skewed node rejects writes, and the others are unaffected.

use covey_proto::v1;
use covey_testkit::nodes::{Node, Nodes, until};
use covey_testkit::registry::create_model;
use covey_testkit::terminal::Terminal;
use tonic::{Code, Status};

/// The number of data groups in these tests.
const GROUPS: u64 = 4;
/// With this many models, almost certainly every group has at least one.
const MODELS: usize = 16;

/// Creates enough models through a node that every group gets a write.
async fn create_everywhere(node: &Node, prefix: &str) {
    for number in 0..MODELS {
        create_model(node, &format!("{prefix}-{number}")).await.unwrap();
    }
}

/// Whether the status is a clock skew error that names the node and its offset.
fn is_clock_skew_error(error: &Status, node: &str) -> bool {
    let code = error.metadata().get("covey-code").map(|code| code.as_bytes());
    let node = format!("node {node}");
    let parts = [node.as_str(), "86400.0 s ahead", "10.0 s", "NTP"];
    error.code() == Code::Unavailable
        && code == Some(b"clock_skew")
        && parts.iter().all(|part| error.message().contains(part))
}

/// Returns node `id` once it reports clock skew and leads no group.
async fn stepped_down(observer: &Node, id: &str) -> Option<v1::Node> {
    let status = observer.status().await?;
    let node = status.nodes.into_iter().find(|node| node.id == id)?;
    (node.clock_doubted && node.leaders == 0 && status.groups_without_leader == 0).then_some(node)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_starts_a_day_ahead_rejects_writes_until_fixed_while_others_continue() {
    let mut cluster = Nodes::start(3, GROUPS).await;
    let settled = cluster.settled(3).await;
    // The ids depend on the order in which the nodes joined.
    let is_target = |node: &&v1::Node| node.api_addr == cluster.node(2).api();
    let id = settled.nodes.iter().find(is_target).unwrap().id.clone();
    cluster.node_mut(2).kill();
    cluster.node_mut(2).set_fail_points("clock::wall=return(86400)");
    cluster.node_mut(2).start(None);
    until("the node responds", || cluster.node(2).status()).await;
    // Even the first write is rejected, because the node has already compared its clock with its peers.
    let error = create_model(cluster.node(2), "of-tomorrow").await.unwrap_err();
    assert!(is_clock_skew_error(&error, &id), "{error:?}");
    create_everywhere(cluster.node(0), "first").await;
    create_everywhere(cluster.node(1), "second").await;

    let skewed = until("the node leads nothing", || stepped_down(cluster.node(0), &id)).await;
    assert!(
        (86_399_000..=86_401_000).contains(&skewed.clock_ahead_ms),
        "{skewed:?}"
    );
    let listed = Terminal::new(cluster.node(0)).with_tables().succeeds("node list");
    assert!(listed.contains("s, doubted"), "{listed}");

    cluster.node_mut(2).kill();
    cluster.node_mut(2).set_fail_points("");
    cluster.node_mut(2).start(None);
    cluster.settled(3).await;
    create_everywhere(cluster.node(2), "third").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_clock_jumps_a_day_ahead_steps_down_and_no_request_expires() {
    let mut cluster = Nodes::empty();
    let mut first = cluster.next_node();
    // The clock jumps after a fixed number of reads. Background work reaches it within some minutes, writes reach it sooner.
    first.set_fail_points("clock::wall=1500*off->return(86400)");
    cluster.bootstrap(first, GROUPS, 3);
    cluster.join();
    cluster.join();
    let settled = cluster.settled(3).await;
    assert!(
        settled.nodes.iter().all(|node| !node.clock_doubted),
        "{settled:?}"
    );

    let mut number = 0;
    let error = until("the clock has jumped", || {
        number += 1;
        let node = cluster.node(0);
        let first = number * 100;
        async move {
            for number in first..first + 100 {
                if let Err(error) = create_model(node, &format!("before-{number}")).await {
                    return Some(error);
                }
            }
            None
        }
    })
    .await;
    assert!(is_clock_skew_error(&error, "n1"), "{error:?}");
    // The node may still lead groups. Writes through other nodes succeed, because they are checked against the clocks of the
    // majority.
    create_everywhere(cluster.node(1), "second").await;
    create_everywhere(cluster.node(2), "third").await;
    until("the node has transferred leadership", || {
        stepped_down(cluster.node(1), "n1")
    })
    .await;
    create_everywhere(cluster.node(2), "fourth").await;
}
