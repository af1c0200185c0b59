//! Snapshots: for a follower that was away too long, and for a new member.

use std::time::Duration;

use covey_cluster::{HostConfig, Peer};

use crate::cluster::harness::{Cluster, GROUP, TestNode, config, deadline, eventually, ids};
use crate::cluster::proxy::Proxy;

/// More entries than any log keeps.
pub(crate) const MANY: u64 = 300;

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_was_away_too_long_gets_a_snapshot() {
    let mut cluster = Cluster::voting(3, config()).await;
    let offline = cluster.follower().await;
    cluster.nodes[offline].stop().await;
    let leader = cluster.leader().await;
    write_many(&cluster, leader).await;
    let leader = cluster.leader().await;
    eventually("the entries that the follower needs are purged", || {
        (cluster.nodes[leader].first_log_index() > MANY / 2).then_some(())
    })
    .await;
    cluster.nodes[offline].start().await;
    cluster.introduce();
    // It may have been stopped before it had anything on disk.
    cluster.nodes[offline].host().open_group(GROUP).await.unwrap();
    eventually("a snapshot on the late follower", || {
        (cluster.nodes[offline].count("covey_raft_snapshots_received_total") > 0).then_some(())
    })
    .await;
    for number in [0, MANY / 2, MANY - 1] {
        assert_eq!(
            cluster.nodes[offline].read(&format!("k{number}")).await,
            Some(number)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_learner_gets_a_snapshot_and_becomes_a_voter() {
    let cluster = Cluster::start(2, config()).await;
    cluster.nodes[0]
        .host()
        .bootstrap_group(GROUP, vec![cluster.nodes[0].peer.clone()])
        .await
        .unwrap();
    cluster.leader().await;
    write_many(&cluster, 0).await;
    let leader = &cluster.nodes[0];
    let learner = &cluster.nodes[1];
    learner.host().open_group(GROUP).await.unwrap();
    leader
        .host()
        .add_learner(GROUP, learner.peer.clone(), deadline())
        .await
        .unwrap();
    leader
        .host()
        .change_voters(GROUP, ids([1, 2]), true, deadline())
        .await
        .unwrap();
    assert_eq!(learner.read("k0").await, Some(0));
    assert!(learner.status().snapshot_index.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_survives_a_restart() {
    let mut cluster = Cluster::voting(1, config()).await;
    write_many(&cluster, 0).await;
    let snapshot_index = cluster.nodes[0].status().snapshot_index;
    cluster.nodes[0].stop().await;
    cluster.nodes[0].start().await;
    eventually("the same snapshot", || {
        (cluster.nodes[0].status().snapshot_index >= snapshot_index).then_some(())
    })
    .await;
    assert_eq!(cluster.nodes[0].read("k0").await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_cannot_be_written_stops_no_replica_and_is_sent_later() {
    let cluster = Cluster::start(2, config()).await;
    let leader = &cluster.nodes[0];
    let learner = &cluster.nodes[1];
    leader
        .host()
        .bootstrap_group(GROUP, vec![leader.peer.clone()])
        .await
        .unwrap();
    cluster.leader().await;
    write_many(&cluster, 0).await;
    // A file at this path prevents creating the directory.
    let path = leader.snapshot_dir().join(GROUP.to_string());
    std::fs::create_dir_all(leader.snapshot_dir()).unwrap();
    std::fs::write(&path, b"").unwrap();
    learner.host().open_group(GROUP).await.unwrap();
    leader
        .host()
        .add_learner(GROUP, learner.peer.clone(), deadline())
        .await
        .unwrap();
    write_many(&cluster, 0).await;
    assert_eq!(leader.status().fault, None);
    assert_eq!(leader.read("k0").await, Some(0));
    assert_eq!(learner.number("k0"), None, "nothing could be sent");
    std::fs::remove_file(&path).unwrap();
    eventually("the snapshot", || learner.number("k0")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_files_are_deleted_after_transfer() {
    let cluster = Cluster::start(2, config()).await;
    let leader = &cluster.nodes[0];
    let learner = &cluster.nodes[1];
    leader
        .host()
        .bootstrap_group(GROUP, vec![leader.peer.clone()])
        .await
        .unwrap();
    cluster.leader().await;
    write_many(&cluster, 0).await;
    let snapshot_count = |node: &TestNode| {
        let path = node.snapshot_dir().join(GROUP.to_string());
        std::fs::read_dir(path).map_or(0, Iterator::count)
    };
    assert_eq!(snapshot_count(leader), 0, "there is no second copy of the state");
    learner.host().open_group(GROUP).await.unwrap();
    leader
        .host()
        .add_learner(GROUP, learner.peer.clone(), deadline())
        .await
        .unwrap();
    eventually("the snapshot", || learner.number("k0")).await;
    eventually("its files are gone", || {
        (snapshot_count(leader) + snapshot_count(learner) == 0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_transfer_resumes() {
    let slow = HostConfig {
        snapshot_bytes_per_second: 10_000,
        snapshot_chunk_bytes: 200,
        ..config()
    };
    let cluster = Cluster::start(2, slow).await;
    let leader = &cluster.nodes[0];
    let learner = &cluster.nodes[1];
    leader
        .host()
        .bootstrap_group(GROUP, vec![leader.peer.clone()])
        .await
        .unwrap();
    cluster.leader().await;
    write_many(&cluster, 0).await;
    learner.host().open_group(GROUP).await.unwrap();
    let proxy = Proxy::with_delay(learner.peer.peer_addr.clone(), Duration::ZERO).await;
    let peer = Peer {
        peer_addr: proxy.address.clone(),
        ..learner.peer.clone()
    };
    leader.host().upsert_peer(peer.clone()).unwrap();
    leader.host().add_learner(GROUP, peer, deadline()).await.unwrap();
    let received = || learner.count("covey_raft_snapshot_received_bytes_total");
    let before = eventually("some chunks", || Some(received()).filter(|bytes| *bytes >= 1_000)).await;
    assert_eq!(learner.status().snapshot_index, None, "the transfer is under way");
    // Writes continue during the transfer.
    leader.put("meanwhile", 1).await;
    proxy.break_all();
    eventually("the snapshot", || learner.status().snapshot_index).await;
    let resumed = learner.count("covey_raft_snapshot_resumed_bytes_total");
    assert!(
        resumed >= before,
        "{resumed} of at least {before} bytes were kept"
    );
    assert_eq!(learner.read("k0").await, Some(0));
    assert_eq!(learner.read("meanwhile").await, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_resumes_under_the_next_leader() {
    let (cluster, first, before) = transfer_under_way().await;
    let next = &cluster.nodes[(first + 1) % 3];
    let learner = &cluster.nodes[3];
    let handover = cluster.nodes[first]
        .host()
        .transfer_leader(GROUP, next.peer.node, deadline());
    handover.await.unwrap();
    next.put("afterwards", 2).await;
    eventually("the snapshot", || learner.status().snapshot_index).await;
    let resumed = learner.count("covey_raft_snapshot_resumed_bytes_total");
    assert!(
        resumed >= before,
        "{resumed} of at least {before} bytes were kept"
    );
    assert_eq!(next.count("covey_raft_snapshot_sent_bytes_total"), 0);
    assert_eq!(learner.read("k0").await, Some(0));
    assert_eq!(learner.read("meanwhile").await, Some(1));
    assert_eq!(learner.read("afterwards").await, Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_sends_its_own_snapshot_if_the_holder_stops() {
    let (mut cluster, first, _) = transfer_under_way().await;
    let next = (first + 1) % 3;
    let successor = cluster.nodes[next].peer.node;
    let handover = cluster.nodes[first]
        .host()
        .transfer_leader(GROUP, successor, deadline());
    handover.await.unwrap();
    let resumed = || cluster.nodes[3].count("covey_raft_snapshot_resumed_bytes_total");
    eventually("the resumed transfer", || (resumed() > 0).then_some(())).await;
    cluster.nodes[first].stop().await;
    let learner = &cluster.nodes[3];
    eventually("the snapshot", || learner.status().snapshot_index).await;
    assert_eq!(learner.read("meanwhile").await, Some(1));
    assert!(cluster.nodes[next].count("covey_raft_snapshot_sent_bytes_total") > 0);
}

/// Three voters, the position of their leader, and the bytes that a fourth node has received of a slow snapshot.
async fn transfer_under_way() -> (Cluster, usize, u64) {
    let slow = HostConfig {
        snapshot_bytes_per_second: 2_000,
        snapshot_chunk_bytes: 200,
        ..config()
    };
    let cluster = Cluster::start(4, slow).await;
    let voters: Vec<Peer> = cluster.nodes[..3].iter().map(|it| it.peer.clone()).collect();
    for node in &cluster.nodes[1..] {
        node.host().open_group(GROUP).await.unwrap();
    }
    cluster.nodes[0]
        .host()
        .bootstrap_group(GROUP, voters)
        .await
        .unwrap();
    let first = cluster.leader().await;
    write_many(&cluster, first).await;
    let leader = &cluster.nodes[first];
    let learner = &cluster.nodes[3];
    for node in &cluster.nodes[..3] {
        eventually("the purge of a voter's log", || {
            (node.first_log_index() > 1).then_some(())
        })
        .await;
    }
    leader
        .host()
        .add_learner(GROUP, learner.peer.clone(), deadline())
        .await
        .unwrap();
    let received = || learner.count("covey_raft_snapshot_received_bytes_total");
    let before = eventually("some chunks", || Some(received()).filter(|bytes| *bytes >= 400)).await;
    assert_eq!(learner.status().snapshot_index, None, "the transfer is under way");
    leader.put("meanwhile", 1).await;
    (cluster, first, before)
}

/// Writes until the leader's snapshot covers nearly everything, so that its log can be purged.
pub(crate) async fn write_many(cluster: &Cluster, leader: usize) {
    let host = cluster.nodes[leader].host();
    let until = deadline();
    let writes = (0..MANY).map(|number| {
        let entry = format!("k{number}={number}");
        host.propose(GROUP, entry.into(), deadline())
    });
    for written in futures::future::join_all(writes).await {
        written.unwrap();
    }
    // A snapshot request is ignored while another is being built, so retry until one covers everything.
    let mut ticks = tokio::time::interval(Duration::from_millis(20));
    let holds_all = |index: u64| index + 1 >= MANY;
    while !cluster.nodes[leader]
        .status()
        .snapshot_index
        .is_some_and(holds_all)
    {
        assert!(
            tokio::time::Instant::now() < until,
            "timed out waiting for: a snapshot of nearly everything"
        );
        host.snapshot(GROUP).await.unwrap();
        ticks.tick().await;
    }
}
