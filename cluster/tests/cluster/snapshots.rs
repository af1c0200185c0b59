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
