//! A member that needs a snapshot while the group writes more than its log can hold.

use std::cell::Cell;
use std::time::Duration;

use covey_cluster::{Error, HostConfig};
use tokio::time::MissedTickBehavior;

use crate::cluster::harness::{Cluster, GROUP, TestNode, config, deadline, eventually};

/// The log limit, the size of the state and the size of an entry, in bytes.
const LOG: u64 = 4 << 20;
const STATE: u64 = 12 << 20;
const ENTRY: u64 = 32 << 10;

/// An incompressible name that fills an entry.
fn large_name(number: u64) -> String {
    let mut state = number + 1;
    let letters = (0..ENTRY).map(|_| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        char::from(b'A' + (state >> 59) as u8)
    });
    letters.collect()
}

/// Writes a number. Returns false if the log is full.
async fn try_put(node: &TestNode, name: &str, number: u64) -> bool {
    let entry = format!("{name}={number}");
    match node.host().propose(GROUP, entry.into(), deadline()).await {
        Ok(_) => true,
        Err(Error::Overloaded { .. }) => false,
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_catches_up_while_writes_outrun_the_log_limit() {
    // Sending the state takes six seconds, in which the client offers three times the log limit.
    let slow_snapshots = HostConfig {
        log_bytes_max: LOG,
        logs_bytes_max: LOG,
        append_bytes_max: 256 << 10,
        entry_bytes_max: 64 << 10,
        snapshot_every: None,
        snapshot_bytes_per_second: 2 << 20,
        snapshot_chunk_bytes: 256 << 10,
        ..config()
    };
    let cluster = Cluster::start(2, slow_snapshots).await;
    let leader = &cluster.nodes[0];
    let learner = &cluster.nodes[1];
    let voters = vec![leader.peer.clone()];
    leader.host().bootstrap_group(GROUP, voters).await.unwrap();
    cluster.leader().await;
    for number in 0..STATE / ENTRY {
        let has_space = || (leader.log_bytes() < LOG - 2 * ENTRY).then_some(());
        eventually("free space in the log", has_space).await;
        leader.put(&large_name(number), number).await;
    }
    learner.host().open_group(GROUP).await.unwrap();
    let name = large_name(0);
    let written = Cell::new(0);
    let peak = Cell::new(0);
    let writes = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(16));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            if try_put(leader, &name, written.get() + 1).await {
                written.set(written.get() + 1);
            }
            peak.set(peak.get().max(leader.log_bytes()));
        }
    };
    let recovery = async {
        let added = leader.host().add_learner(GROUP, learner.peer.clone(), deadline());
        added.await.unwrap();
        let is_current = |number: &u64| *number > 0 && number + 10 >= written.get();
        eventually("the learner catches up", || {
            learner.number(&name).filter(is_current)
        })
        .await;
    };
    tokio::select! {
        () = writes => {}
        () = recovery => {}
    }
    assert!(learner.count("covey_raft_snapshots_received_total") > 0);
    assert!(
        peak.get() > LOG + 2 * ENTRY,
        "the log only reached {} bytes",
        peak.get()
    );
    let last = STATE / ENTRY - 1;
    assert_eq!(learner.read(&large_name(last)).await, Some(last));
    eventually("the log is within its limit again", || {
        (leader.log_bytes() < LOG).then_some(())
    })
    .await;
}
