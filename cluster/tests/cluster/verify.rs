//! Comparing replicas, and rebuilding a corrupt one.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use covey_cluster::{Error, Finding, HostConfig, Probation, Role, Verification, Wipe};
use covey_state::{Change, Key, NodeId, Record};

use crate::cluster::harness::{Cluster, GROUP, TestNode, config, deadline, eventually, ids};

/// Enough for more than one range, and for the differences between them to be somewhere in the middle.
const MANY: u64 = 5_000;

/// No snapshots while a test runs, unless it asks for one.
pub(crate) fn no_auto_snapshots() -> HostConfig {
    HostConfig {
        snapshot_every: None,
        ..config()
    }
}

fn key(name: &str) -> Key {
    Key::ProducerFloor(name.to_owned())
}

async fn fill(node: &TestNode, count: u64) {
    let puts = (0..count).map(|number| async move { node.put(&format!("k{number:05}"), number).await });
    futures::future::join_all(puts).await;
}

pub(crate) async fn verify(cluster: &Cluster, from: usize) -> Verification {
    let nodes: Vec<NodeId> = cluster.nodes.iter().map(|node| node.peer.node).collect();
    let host = cluster.nodes[from].host();
    host.verify(GROUP, &nodes, deadline(), |_| ()).await.unwrap()
}

pub(crate) fn equal(nodes: impl IntoIterator<Item = u64>) -> BTreeMap<NodeId, Finding> {
    ids(nodes)
        .into_iter()
        .map(|node| (node, Finding::Equal))
        .collect()
}

/// Waits until every replica has applied what the leader has.
pub(crate) async fn wait_until_applied(cluster: &Cluster) {
    let leader = cluster.leader().await;
    let last = cluster.nodes[leader].status().applied_index;
    // The leader's status can lag behind a write that has returned, but the marker in its state cannot.
    // A replica has no marker while it installs a snapshot.
    let marker = |node: &TestNode| node.state(GROUP).applied().ok();
    for node in &cluster.nodes {
        eventually("all replicas have applied everything", || {
            let has_state = marker(node) == marker(&cluster.nodes[leader]);
            (has_state && node.status().applied_index >= last).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_compare_equal_during_writes() {
    let cluster = Cluster::voting(3, no_auto_snapshots()).await;
    fill(&cluster.nodes[0], MANY).await;
    let writing = async {
        for number in 0.. {
            cluster.nodes[1]
                .put(&format!("k{:05}", number % 97), number)
                .await;
        }
    };
    let verifying = async {
        for from in [0, 1, 2, 0, 1] {
            let result = verify(&cluster, from).await;
            assert_eq!(result.replicas, equal(1..=3));
            assert_eq!(result.compared.keys, MANY);
        }
    };
    tokio::select! {
        () = writing => unreachable!("the write loop never ends"),
        () = verifying => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn divergent_replica_and_first_differing_key_are_reported() {
    let cluster = Cluster::voting(3, no_auto_snapshots()).await;
    fill(&cluster.nodes[0], MANY).await;
    let put = |name: &str, number| Change::Put(key(name), Record::Number(number));
    let cases = [
        (
            put("k03217", 7),
            "at state of group g1, table records, key ProducerFloor(\"k03217\")",
            put("k03217", 3_217),
        ),
        (
            Change::Delete(key("k00000")),
            "lacks state of group g1, table records, key ProducerFloor(\"k00000\")",
            put("k00000", 0),
        ),
        (
            put("k04000-more", 1),
            "has state of group g1, table records, key ProducerFloor(\"k04000-more\")",
            Change::Delete(key("k04000-more")),
        ),
    ];
    for (tampering, expected, repair) in cases {
        wait_until_applied(&cluster).await;
        cluster.nodes[2].tamper(tampering);
        let result = verify(&cluster, 0).await;
        let Finding::Different { location: message } = &result.replicas[&NodeId::new(3)] else {
            panic!("{result:?}")
        };
        assert!(message.starts_with(expected), "{message}");
        assert_eq!(
            result
                .replicas
                .values()
                .filter(|finding| **finding == Finding::Equal)
                .count(),
            2
        );
        cluster.nodes[2].tamper(repair);
        assert!(verify(&cluster, 1).await.is_equal());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_without_majority_are_disputed() {
    let cluster = Cluster::voting(2, no_auto_snapshots()).await;
    fill(&cluster.nodes[0], 10).await;
    wait_until_applied(&cluster).await;
    cluster.nodes[1].tamper(Change::Put(key("k00004"), Record::Number(9)));
    let result = verify(&cluster, 0).await;
    for finding in result.replicas.values() {
        let Finding::Disputed { location } = finding else {
            panic!("{result:?}")
        };
        assert!(location.contains("k00004"), "{location}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_replica_is_not_reported_equal() {
    let mut cluster = Cluster::voting(3, no_auto_snapshots()).await;
    fill(&cluster.nodes[0], 10).await;
    let offline = cluster.follower().await;
    cluster.nodes[offline].stop().await;
    let leader = cluster.leader().await;
    let result = verify(&cluster, leader).await;
    assert!(!result.is_equal());
    for (index, node) in cluster.nodes.iter().enumerate() {
        let missed = matches!(result.replicas[&node.peer.node], Finding::NotCompared { .. });
        assert_eq!(missed, index == offline, "{result:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_comparison_continues_at_a_new_mark_after_a_purge() {
    // A page has 16 ranges of 1 MiB, and the throttle pauses for two seconds after the second one.
    const VALUES: u8 = 34;
    let config = HostConfig {
        verify_bytes_per_second: 8 << 20,
        ..no_auto_snapshots()
    };
    let cluster = Cluster::voting(3, config).await;
    let leader = &cluster.nodes[cluster.leader().await];
    wait_until_applied(&cluster).await;
    for node in &cluster.nodes {
        for number in 0..VALUES {
            let value = Record::Plain(vec![number; 1 << 20]);
            node.tamper(Change::Put(Key::Plain(vec![number]), value));
        }
    }
    let before = leader.status().applied_index.unwrap();
    let nodes: Vec<NodeId> = cluster.nodes.iter().map(|node| node.peer.node).collect();
    let has_page = tokio::sync::Notify::new();
    let comparison = leader
        .host()
        .verify(GROUP, &nodes, deadline(), |_| has_page.notify_one());
    let purge = async {
        has_page.notified().await;
        leader.host().reclaim_state(GROUP, deadline()).await.unwrap();
    };
    let (result, ()) = tokio::join!(comparison, purge);
    let result = result.unwrap();
    assert_eq!(result.replicas, equal(1..=3));
    assert_eq!(result.position.index, before + 2);
    assert_eq!(result.compared.bytes >> 20, u64::from(VALUES));
}

#[tokio::test(flavor = "multi_thread")]
async fn marks_in_the_log_are_applied_again_after_a_restart_and_skipped_by_a_snapshot() {
    let mut cluster = Cluster::voting(3, config()).await;
    let offline = cluster.follower().await;
    fill(&cluster.nodes[0], 20).await;
    assert!(verify(&cluster, 0).await.is_equal());
    cluster.nodes[offline].stop().await;
    let leader = cluster.leader().await;
    // More entries than the log keeps: the stopped node gets a snapshot that ends after these marks.
    for _ in 0..4 {
        fill(&cluster.nodes[leader], 60).await;
        verify(&cluster, leader).await;
    }
    for index in 0..3 {
        if index != offline {
            cluster.nodes[index].stop().await;
            cluster.nodes[index].start().await;
        }
    }
    cluster.nodes[offline].start().await;
    cluster.introduce();
    let leader = cluster.leader().await;
    cluster.nodes[leader].put("after", 1).await;
    wait_until_applied(&cluster).await;
    let result = verify(&cluster, leader).await;
    assert_eq!(result.replicas, equal(1..=3));
    assert_eq!(cluster.nodes[offline].read("k00059").await, Some(59));
}

/// Flips a bit in the middle of the largest file of the state.
fn flip_in_state(node: &TestNode) {
    let files = fs::read_dir(node.state_dir())
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let tables = files.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    let largest = tables
        .max_by_key(|path| fs::metadata(path).unwrap().len())
        .unwrap();
    flip(&largest);
}

/// Flips a bit in the middle of a file.
fn flip(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x10;
    fs::write(file, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn bit_flip_in_state_is_reported_contained_and_repaired() {
    let mut cluster = Cluster::voting(3, no_auto_snapshots()).await;
    fill(&cluster.nodes[0], MANY).await;
    wait_until_applied(&cluster).await;
    let broken = cluster.follower().await;
    cluster.nodes[broken].stop().await;
    // Opening flushes the WAL to tables.
    cluster.nodes[broken].open_and_close_state().await;
    flip_in_state(&cluster.nodes[broken]);
    cluster.nodes[broken].start().await;
    cluster.introduce();
    let leader = cluster.leader().await;
    cluster.nodes[leader].put("after", 1).await;

    // Either the comparison finds it, or RocksDB hits it first in a compaction and stops writing.
    let result = verify(&cluster, leader).await;
    let finding = result.replicas[&cluster.nodes[broken].peer.node].clone();
    let message = match finding {
        Finding::NotCompared { .. } => {
            eventually("why it stopped", || cluster.nodes[broken].status().fault).await
        }
        result => result.to_string(),
    };
    assert!(message.contains(".sst"), "{message}");
    let equals = result
        .replicas
        .values()
        .filter(|finding| **finding == Finding::Equal);
    assert_eq!(equals.count(), 2, "{result:?}");

    // A corrupt replica keeps running, if it can, until it is rebuilt.
    let status = cluster.nodes[broken].status();
    assert!(
        status.corruption.is_some() || status.role == Role::Stopped,
        "{status:?}"
    );
    if status.corruption.is_some() {
        rebuild(&mut cluster, broken).await;
    }
    // The replica is complete again: either now, or after the next start, which drops the corrupt state.
    cluster.nodes[broken].stop().await;
    cluster.nodes[broken].start().await;
    cluster.introduce();
    cluster.nodes[broken].read("after").await.unwrap();
    let leader = cluster.leader().await;
    let result = verify(&cluster, leader).await;
    assert_eq!(result.replicas, equal(1..=3));
    assert_eq!(cluster.nodes[broken].read("k02500").await, Some(2_500));
}

/// Removes and erases a replica, then readmits it, first as a learner.
pub(crate) async fn rebuild(cluster: &mut Cluster, broken: usize) {
    let leader = cluster.leader().await;
    assert_ne!(leader, broken);
    let peer = cluster.nodes[broken].peer.clone();
    let all_nodes: Vec<u64> = cluster.nodes.iter().map(|node| node.peer.node.get()).collect();
    let others = all_nodes.iter().copied().filter(|node| *node != peer.node.get());
    let host = cluster.nodes[leader].host();
    host.change_voters(GROUP, ids(others), false, deadline())
        .await
        .unwrap();
    let erased = cluster.nodes[broken].host().close_group(GROUP, Wipe::Erase);
    if erased.await.is_err() {
        // A compaction hit the corruption and RocksDB stopped writing, which shuts a node down. The next start drops the corrupt
        // files.
        cluster.nodes[broken].stop().await;
        cluster.nodes[broken].start().await;
        cluster.introduce();
        let host = cluster.nodes[broken].host();
        host.close_group(GROUP, Wipe::Erase).await.unwrap();
    }
    let status = cluster.nodes[leader].status();
    let probation = Probation {
        term: status.term,
        index: status.last_log_index.unwrap(),
    };
    cluster.nodes[broken]
        .host()
        .admit_group(GROUP, probation)
        .await
        .unwrap();
    let host = cluster.nodes[leader].host();
    host.admit_learner(GROUP, peer, probation).await.unwrap();
    host.change_voters(GROUP, ids(all_nodes), true, deadline())
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn gap_between_state_and_log_stops_replica() {
    let mut cluster = Cluster::voting(3, config()).await;
    let broken = cluster.follower().await;
    fill(&cluster.nodes[0], 200).await;
    wait_until_applied(&cluster).await;
    let purged = || {
        cluster.nodes[broken]
            .status()
            .snapshot_index
            .filter(|index| *index > 100)
    };
    eventually("the log is purged", purged).await;
    cluster.nodes[broken].stop().await;
    cluster.nodes[broken].lose_state().await;
    cluster.nodes[broken].start().await;
    cluster.introduce();
    let status = cluster.nodes[broken].status();
    assert_eq!(status.role, Role::Stopped);
    let corruption = status.corruption.unwrap();
    assert!(
        corruption.contains("is empty, and its log begins at entry"),
        "{corruption}"
    );
    let result = cluster.nodes[broken]
        .host()
        .admit_group(GROUP, Probation { term: 9, index: 9 })
        .await;
    assert!(matches!(result, Err(Error::Corrupt { .. })), "{result:?}");

    rebuild(&mut cluster, broken).await;
    let leader = cluster.leader().await;
    assert_eq!(verify(&cluster, leader).await.replicas, equal(1..=3));
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_snapshot_is_aborted_and_rebuilt() {
    let slow = HostConfig {
        snapshot_bytes_per_second: 40_000,
        snapshot_chunk_bytes: 200,
        ..config()
    };
    let mut cluster = Cluster::voting(3, slow).await;
    let offline = cluster.follower().await;
    cluster.nodes[offline].stop().await;
    let leader = cluster.leader().await;
    fill(&cluster.nodes[leader], 600).await;
    let leader = cluster.leader().await;
    eventually("the log is purged", || {
        (cluster.nodes[leader].first_log_index() > 300).then_some(())
    })
    .await;
    cluster.nodes[offline].start().await;
    cluster.introduce();
    cluster.nodes[offline].host().open_group(GROUP).await.unwrap();
    let received = || cluster.nodes[offline].count("covey_raft_snapshot_received_bytes_total");
    // All files are written before the first of them is sent.
    eventually("the snapshot is under way", || {
        Some(received()).filter(|bytes| *bytes > 0)
    })
    .await;
    let sent = cluster
        .nodes
        .iter()
        .enumerate()
        .filter(|(index, _)| *index != offline);
    let files = sent.flat_map(|(_, node)| files_below(&node.snapshot_dir()));
    let tables: Vec<PathBuf> = files
        .filter(|file| file.extension().is_some_and(|extension| extension == "sst"))
        .collect();
    assert!(!tables.is_empty());
    tables.iter().for_each(|table| flip(table));
    let caught_up = cluster.nodes[offline].read("k00599").await;
    assert_eq!(caught_up, Some(599));
    eventually("the flipped files are gone", || {
        (!tables.iter().any(|table| table.exists())).then_some(())
    })
    .await;
    let leader = cluster.leader().await;
    assert_eq!(verify(&cluster, leader).await.replicas, equal(1..=3));
}

/// All files below a directory of a running node, which may create and delete files at the same time.
pub(crate) fn files_below(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let (directories, mut files): (Vec<_>, Vec<_>) =
        entries.map(|entry| entry.path()).partition(|path| path.is_dir());
    files.extend(directories.iter().flat_map(|path| files_below(path)));
    files
}
