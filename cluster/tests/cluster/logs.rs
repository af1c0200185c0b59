//! Log retention, and detection of corruption in unread parts of a log.

use std::fs;
use std::time::Duration;

use covey_cluster::{HostConfig, Peer};

use crate::cluster::harness::{Cluster, GROUP, TestNode, config, deadline, eventually};
use crate::cluster::proxy::Proxy;
use crate::cluster::snapshots::{MANY, write_many};
use crate::cluster::verify::{equal, files_below, no_auto_snapshots, rebuild, verify, wait_until_applied};

/// Log size limit and entry size in bytes.
const LOG: u64 = 4 << 20;
const ENTRY: usize = 32 << 10;

#[tokio::test(flavor = "multi_thread")]
async fn lagging_follower_catches_up_from_the_log() {
    let no_snapshots = HostConfig {
        snapshot_every: None,
        ..config()
    };
    let mut cluster = Cluster::voting(3, no_snapshots).await;
    let offline = cluster.follower().await;
    cluster.nodes[offline].stop().await;
    let leader = cluster.leader().await;
    write_many(&cluster, leader).await;
    cluster.nodes[offline].start().await;
    cluster.introduce();
    assert_eq!(
        cluster.nodes[offline].read(&format!("k{}", MANY - 1)).await,
        Some(MANY - 1)
    );
    assert_eq!(
        cluster.nodes[offline].count("covey_raft_snapshots_received_total"),
        0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn compacted_group_survives_full_restart() {
    let no_snapshots = HostConfig {
        snapshot_every: None,
        ..config()
    };
    let mut cluster = Cluster::voting(3, no_snapshots).await;
    let leader = cluster.leader().await;
    let last = cluster.nodes[leader].put("k", 1).await.position.index;
    wait_until_applied(&cluster).await;
    for node in &cluster.nodes {
        node.host().compact(GROUP, last, deadline()).await.unwrap();
        assert!(node.first_log_index() > last);
    }
    let leader = cluster.leader().await;
    assert_eq!(cluster.nodes[leader].read("k").await, Some(1));
    for index in 0..3 {
        cluster.nodes[index].stop().await;
    }
    for index in 0..3 {
        cluster.nodes[index].start().await;
    }
    cluster.introduce();
    let leader = cluster.leader().await;
    cluster.nodes[leader].put("k", 2).await;
    for node in &cluster.nodes {
        assert_eq!(node.read("k").await, Some(2));
    }
}

/// Short logs, and entries that fit.
fn short_logs() -> HostConfig {
    HostConfig {
        log_bytes_max: LOG,
        logs_bytes_max: LOG,
        append_bytes_max: 64 << 10,
        entry_bytes_max: 64 << 10,
        snapshot_every: None,
        ..config()
    }
}

/// Writes several times the log limit, waiting for free space between batches. Finishes only if the log is purged repeatedly.
async fn write_past_limit(node: &TestNode) {
    let name = "n".repeat(ENTRY);
    for round in 0..32 {
        eventually("free space in the log", || {
            (node.log_bytes() <= LOG - 16 * ENTRY as u64).then_some(())
        })
        .await;
        let puts = (0..16).map(|number| node.put(&name, 16 * round + number));
        futures::future::join_all(puts).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn log_stays_within_limit_while_followers_are_down() {
    let mut cluster = Cluster::voting(5, short_logs()).await;
    let leader = cluster.leader().await;
    let offline: Vec<usize> = (0..5).filter(|index| *index != leader).take(2).collect();
    for index in &offline {
        cluster.nodes[*index].stop().await;
    }
    let leader = cluster.leader().await;
    write_past_limit(&cluster.nodes[leader]).await;
    for index in &offline {
        cluster.nodes[*index].start().await;
    }
    cluster.introduce();
    for index in offline {
        let node = &cluster.nodes[index];
        node.host().open_group(GROUP).await.unwrap();
        assert_eq!(node.read(&"n".repeat(ENTRY)).await, Some(511));
        assert!(node.count("covey_raft_snapshots_received_total") > 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_follower_gets_snapshot_instead_of_blocking_purge() {
    let one_by_one = HostConfig {
        append_entries_max: 1,
        append_window: 1,
        ..short_logs()
    };
    let cluster = Cluster::start(2, one_by_one).await;
    let leader = &cluster.nodes[0];
    let learner = &cluster.nodes[1];
    leader
        .host()
        .bootstrap_group(GROUP, vec![leader.peer.clone()])
        .await
        .unwrap();
    cluster.leader().await;
    learner.host().open_group(GROUP).await.unwrap();
    // Through the proxy, the learner responds in time but gets only ten entries a second.
    let proxy = Proxy::with_delay(learner.peer.peer_addr.clone(), Duration::from_millis(100)).await;
    let proxied = Peer {
        peer_addr: proxy.address.clone(),
        ..learner.peer.clone()
    };
    leader.host().upsert_peer(proxied.clone()).unwrap();
    leader
        .host()
        .add_learner(GROUP, proxied, deadline())
        .await
        .unwrap();
    write_past_limit(leader).await;
    eventually("a snapshot", || {
        (learner.count("covey_raft_snapshots_received_total") > 0).then_some(())
    })
    .await;
    let name = "n".repeat(ENTRY);
    eventually("the learner catches up", || {
        learner.number(&name).filter(|number| *number == 511)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn startup_check_finds_bit_flip_in_unread_entry() {
    let mut cluster = Cluster::voting(3, no_auto_snapshots()).await;
    let broken = cluster.follower().await;
    for number in 0..5 {
        cluster.nodes[0].put(&large_name(number), number).await;
    }
    wait_until_applied(&cluster).await;
    cluster.nodes[broken].stop().await;
    // Opening flushes the WAL to tables.
    cluster.nodes[broken].open_and_close_log().await;
    let needle = large_name(2);
    let tables = files_below(&cluster.nodes[broken].log_dir());
    let flipped = tables.iter().filter(|table| {
        let mut bytes = fs::read(table).unwrap();
        let found = bytes
            .windows(100)
            .position(|window| window == &needle.as_bytes()[2_000..2_100]);
        let Some(at) = found else { return false };
        bytes[at + 50] ^= 0x10;
        fs::write(table, bytes).unwrap();
        true
    });
    assert_eq!(flipped.count(), 1);
    cluster.nodes[broken].start().await;
    cluster.introduce();
    let corruption = eventually("corruption is detected", || {
        cluster.nodes[broken].status().corruption
    })
    .await;
    assert!(corruption.contains("log entry"), "{corruption}");
    assert_eq!(
        cluster.nodes[broken].status().fault,
        None,
        "it keeps running until it is rebuilt"
    );
    rebuild(&mut cluster, broken).await;
    let leader = cluster.leader().await;
    assert_eq!(verify(&cluster, leader).await.replicas, equal(1..=3));
}

/// An incompressible name larger than a table block.
fn large_name(number: u64) -> String {
    let mut state = number + 1;
    let letters = (0..20_000).map(|_| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        char::from(b'a' + (state >> 59) as u8 % 26)
    });
    letters.collect()
}
