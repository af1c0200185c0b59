//! Continuous writes while nodes stop, start, transfer leadership and take snapshots.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use covey_cluster::Host;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, GROUP, config, deadline, eventually};

const SEED: u64 = 7;
const STEPS: usize = 12;
const WRITERS: usize = 8;

/// The running hosts.
type Hosts = Arc<Mutex<Vec<Option<Host>>>>;

#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_write_is_lost_while_nodes_come_and_go() {
    let mut cluster = Cluster::voting(3, config()).await;
    let hosts: Hosts = Arc::new(Mutex::new(
        cluster
            .nodes
            .iter()
            .map(|node| Some(node.host().clone()))
            .collect(),
    ));
    let stop = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = (0..WRITERS)
        .map(|number| tokio::spawn(write(number, Arc::clone(&hosts), Arc::clone(&stop))))
        .collect();

    let mut random = StdRng::seed_from_u64(SEED);
    for step in 0..STEPS {
        let index = random.random_range(0..3);
        match step % 3 {
            0 => restart(&mut cluster, &hosts, index).await,
            1 => {
                let to = cluster.nodes[index].peer.node;
                let host = cluster.nodes[(index + 1) % 3].host();
                host.transfer_leader(GROUP, to, deadline()).await.unwrap();
            }
            _ => cluster.nodes[index].host().snapshot(GROUP).await.unwrap(),
        }
        cluster.nodes[index].put("step", step as u64).await;
    }
    stop.store(true, Ordering::Relaxed);
    let mut acknowledged = Vec::new();
    for writer in writers {
        acknowledged.extend(writer.await.unwrap());
    }
    assert!(
        acknowledged.len() > STEPS,
        "seed {SEED}: only {} writes succeeded",
        acknowledged.len()
    );
    for (index, node) in cluster.nodes.iter().enumerate() {
        assert_eq!(node.read("step").await, Some(STEPS as u64 - 1));
        for key in &acknowledged {
            assert!(
                node.number(key).is_some(),
                "seed {SEED}: {key} is lost on node {}",
                index + 1
            );
        }
    }
}

async fn restart(cluster: &mut Cluster, hosts: &Hosts, index: usize) {
    hosts.lock()[index] = None;
    cluster.nodes[index].stop().await;
    let survivor = (index + 1) % 3;
    cluster.nodes[survivor].put("survivor", 1).await;
    cluster.nodes[index].start().await;
    cluster.introduce();
    eventually("the group is back", || cluster.nodes[index].host().group(GROUP)).await;
    hosts.lock()[index] = Some(cluster.nodes[index].host().clone());
}

/// Writes new keys through any host until `stop` is set; returns those that were acknowledged.
async fn write(writer: usize, hosts: Hosts, stop: Arc<AtomicBool>) -> Vec<String> {
    let mut acknowledged = Vec::new();
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        number += 1;
        let host = hosts.lock()[(writer + number) % 3].clone();
        let key = format!("w{writer}-{number}");
        let entry = Bytes::from(format!("{key}={number}"));
        let soon = Instant::now() + Duration::from_secs(2);
        match host {
            Some(host) if host.propose(GROUP, entry, soon).await.is_ok() => acknowledged.push(key),
            // The host is down or going down. A write without an acknowledgement may have been applied or not.
            Some(_) | None => tokio::task::yield_now().await,
        }
    }
    acknowledged
}
