//! Splits of a running group.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use covey_cluster::membership::{MemberStatus, MembershipAction, MembershipError, PeerReport};
use covey_cluster::survey::ReplicaSurvey;
use covey_cluster::{Consistency, Host, Membership, Peer, PeerCalls, Probation, Wipe};
use covey_state::topology::Placement;
use covey_state::topology::split::{Shard, SplitCommand};
use covey_state::{
    ClusterVersion, Command, GroupId, Key, NodeId, Record, Request, RequestId, StateReader as _, Timestamp,
};
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, GROUP, TestNode, config, deadline, eventually};

const CHILD: GroupId = GroupId::new(2);

/// Stands in for the control group, and reads reports directly from the hosts.
#[derive(Clone)]
struct Control {
    hosts: BTreeMap<NodeId, Host>,
    placed: Vec<GroupId>,
}

impl PeerCalls for Control {
    fn placed_groups(&self) -> Vec<GroupId> {
        self.placed.clone()
    }

    fn placement(&self, group: GroupId) -> Option<Placement> {
        self.placed.contains(&group).then(Placement::default)
    }

    fn peer(&self, _: NodeId) -> Option<Peer> {
        None
    }

    async fn claim(&self, _: GroupId) -> Result<bool, MembershipError> {
        Ok(false)
    }

    async fn report(&self, node: NodeId, _: Duration) -> Option<PeerReport> {
        Some(PeerReport::new(&self.hosts.get(&node)?.groups(), true))
    }

    async fn survey(&self, _: NodeId, _: Duration) -> Option<BTreeMap<GroupId, ReplicaSurvey>> {
        None
    }

    async fn open_replica(
        &self,
        _: NodeId,
        _: GroupId,
        _: Probation,
        _: Instant,
    ) -> Result<(), MembershipError> {
        Ok(())
    }

    async fn prepare_voters(&self, _: GroupId, _: &BTreeSet<NodeId>) -> Result<(), MembershipError> {
        Ok(())
    }

    async fn part_here(&self, _: NodeId, _: GroupId, _: Instant) -> MemberStatus {
        MemberStatus::Unknown
    }

    async fn dismiss(&self, _: NodeId, _: GroupId, _: Instant) -> Result<(), MembershipError> {
        Ok(())
    }

    fn note(&self, _: GroupId, _: &MembershipAction) {}
}

/// Replaces a directory with a copy of the files in another.
fn replace_files(from: &Path, to: &Path) {
    fs::remove_dir_all(to).unwrap();
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

/// Writes the number `before`, and splits the group.
async fn write_and_split(node: &TestNode) {
    node.put("before", 1).await;
    propose(node, 1, SplitCommand::Begin(CHILD, Shard::ALL)).await;
    propose(node, 2, SplitCommand::Cut(CHILD)).await;
}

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
    let leader = cluster.leader().await;
    let absent = cluster.follower().await;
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

#[tokio::test(flavor = "multi_thread")]
async fn replayed_cut_starts_the_child_after_a_power_loss_but_not_after_a_lost_state() {
    for is_power_loss in [true, false] {
        let mut cluster = Cluster::start(1, config()).await;
        let node = &mut cluster.nodes[0];
        let unapplied = tempfile::tempdir().unwrap();
        node.host().open_group(GROUP).await.unwrap();
        node.stop().await;
        node.open_and_close_state().await;
        replace_files(&node.state_dir(), unapplied.path());
        node.start().await;
        node.host()
            .bootstrap_group(GROUP, vec![node.peer.clone()])
            .await
            .unwrap();
        write_and_split(node).await;
        assert_eq!(read_child(node, "before").await, Some(Record::Number(1)));

        // Only the parent's log remains.
        node.host().close_group(CHILD, Wipe::Erase).await.unwrap();
        node.stop().await;
        node.lose_state().await;
        if is_power_loss {
            replace_files(unapplied.path(), &node.state_dir());
        }
        node.start().await;
        assert_eq!(node.read("before").await, Some(1));
        if is_power_loss {
            assert_eq!(read_child(node, "before").await, Some(Record::Number(1)));
        } else {
            assert_eq!(node.state(CHILD).applied().unwrap(), None);
            assert!(node.host().group(CHILD).is_none());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn child_keeps_its_state_if_its_log_cannot_be_prepared_at_a_start() {
    let mut cluster = Cluster::voting(1, config()).await;
    let node = &mut cluster.nodes[0];
    let point = format!("split::prepare_log/{}", node.cluster);
    fail::cfg(point.as_str(), "return").unwrap();
    write_and_split(node).await;
    let at_cut = eventually("the child has its state", || node.state(CHILD).applied().unwrap()).await;
    node.stop().await;
    node.start().await;
    assert_eq!(node.read("before").await, Some(1));
    assert_eq!(node.state(CHILD).applied().unwrap(), Some(at_cut));
    assert!(node.host().group(CHILD).is_none());

    fail::remove(point);
    assert_eq!(read_child(node, "before").await, Some(Record::Number(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn parent_that_is_erased_right_after_its_cut_starts_the_child() {
    let cluster = Cluster::voting(1, config()).await;
    let node = &cluster.nodes[0];
    write_and_split(node).await;
    node.host().close_group(GROUP, Wipe::Erase).await.unwrap();
    assert_eq!(read_child(node, "before").await, Some(Record::Number(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn parent_is_not_erased_while_its_child_cannot_start() {
    let cluster = Cluster::voting(1, config()).await;
    let node = &cluster.nodes[0];
    let point = format!("split::prepare_log/{}", node.cluster);
    fail::cfg(point.as_str(), "return").unwrap();
    write_and_split(node).await;
    let error = node.host().close_group(GROUP, Wipe::Erase).await.unwrap_err();
    assert!(error.to_string().contains("injected failure"), "{error}");
    assert!(node.host().group(GROUP).is_some());

    fail::remove(point);
    node.host().close_group(GROUP, Wipe::Erase).await.unwrap();
    assert_eq!(read_child(node, "before").await, Some(Record::Number(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn parent_keeps_its_members_until_the_child_is_placed() {
    let cluster = Cluster::voting(3, config()).await;
    write_and_split(&cluster.nodes[0]).await;
    let leader = &cluster.nodes[cluster.leader().await];
    let leaving = cluster.nodes[cluster.follower().await].peer.node;
    let membership = |placed: Vec<GroupId>| {
        let hosts = cluster
            .nodes
            .iter()
            .map(|node| (node.peer.node, node.host().clone()))
            .collect();
        Membership::new(leader.host().clone(), Control { hosts, placed })
    };
    let unplaced = membership(vec![GROUP]);
    let error = unplaced.dismiss(GROUP, leaving, deadline()).await.unwrap_err();
    assert!(error.to_string().contains("being split"), "{error}");
    assert!(leader.status().voters.contains(&leaving));

    let placed = membership(vec![GROUP, CHILD]);
    placed.dismiss(GROUP, leaving, deadline()).await.unwrap();
    eventually("the member is removed", || {
        (!leader.status().voters.contains(&leaving)).then_some(())
    })
    .await;
}
