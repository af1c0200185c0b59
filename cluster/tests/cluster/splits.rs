//! Splits of a running group.

use bytes::Bytes;
use covey_cluster::Consistency;
use covey_state::split::{Shard, SplitCommand};
use covey_state::{
    ClusterVersion, Command, GroupId, Key, Record, Request, RequestId, StateReader as _, Timestamp,
};

use crate::cluster::harness::{Cluster, GROUP, TestNode, config, deadline, eventually};

const CHILD: GroupId = GroupId::new(2);

/// Proposes a step of the split, and returns its log index.
async fn propose(node: &TestNode, id: u128, step: SplitCommand) -> u64 {
    let request = Request {
        id: RequestId::Unique(id, 0),
        at: Timestamp::from_micros(1),
        by: "test".to_owned(),
        command: Command::Split(step),
        version: ClusterVersion::CURRENT,
        origin: None,
    };
    let committed = node
        .host()
        .propose(GROUP, request.encode().into(), deadline())
        .await;
    committed.unwrap().position.index
}

/// Reads a number of the child linearizably, once the node has its replica.
async fn read_child(node: &TestNode, name: &str) -> Option<Record> {
    eventually("the child has started", || {
        node.host().is_initialized(CHILD).then_some(())
    })
    .await;
    node.host()
        .read(CHILD, Consistency::Linearizable, deadline())
        .await
        .unwrap();
    node.state(CHILD)
        .read()
        .get(&Key::ProducerFloor(name.to_owned()))
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn child_continues_the_log_on_every_member_and_survives_a_restart() {
    let mut cluster = Cluster::voting(3, config()).await;
    let first = &cluster.nodes[0];
    first.put("before", 1).await;
    propose(first, 1, SplitCommand::Begin(CHILD, Shard::ALL)).await;
    eventually("the copy is complete", || {
        first.host().copied_child(GROUP).unwrap()
    })
    .await;
    first.put("during", 2).await;
    let cut = propose(first, 2, SplitCommand::Cut(CHILD)).await;
    first.put("during", 3).await;
    let entry = Bytes::from_static(b"after=4");
    let written = first.host().propose(CHILD, entry, deadline()).await.unwrap();
    assert!(written.position.index > cut);

    cluster.nodes[1].stop().await;
    cluster.nodes[1].start().await;
    cluster.introduce();
    for node in &cluster.nodes {
        for (name, number) in [("before", 1), ("during", 2), ("after", 4)] {
            assert_eq!(read_child(node, name).await, Some(Record::Number(number)));
        }
        assert_eq!(node.read("after").await, None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_that_skips_the_cut_through_a_snapshot_gets_the_child() {
    let mut cluster = Cluster::voting(3, config()).await;
    let (leader, absent) = (cluster.leader().await, cluster.follower().await);
    cluster.nodes[leader].put("before", 1).await;
    assert_eq!(cluster.nodes[absent].read("before").await, Some(1));
    cluster.nodes[absent].stop().await;
    let node = &cluster.nodes[leader];
    propose(node, 1, SplitCommand::Begin(CHILD, Shard::ALL)).await;
    let cut = propose(node, 2, SplitCommand::Cut(CHILD)).await;
    for number in 0..150 {
        node.put("filler", number).await;
    }
    eventually("the cut is purged", || {
        (node.first_log_index() > cut).then_some(())
    })
    .await;

    cluster.nodes[absent].start().await;
    cluster.introduce();
    assert_eq!(
        read_child(&cluster.nodes[absent], "before").await,
        Some(Record::Number(1))
    );
}
