//! Full disks: writes are rejected before a disk fills completely, reads continue, and nothing is lost.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use covey_proto::v1;
use covey_proto::v1::alerting_client::AlertingClient;
use covey_proto::v1::registry_client::RegistryClient;
use covey_testkit::leader::leader_of;
use covey_testkit::nodes::{Node, Nodes, until};
use covey_testkit::registry::create_model;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::receiver::{self, Receiver};

/// A small tmpfs that is unmounted on drop.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount_at(directory: &Path) -> Self {
        fs::create_dir_all(directory).unwrap();
        let mounted = mount("tmpfs", directory, "tmpfs", MountFlags::empty(), c"size=256m");
        mounted.expect("permission to mount a tmpfs");
        Self(directory.to_owned())
    }

    /// Writes a file until 1% of the disk is free. Returns its path.
    fn fill(&self) -> PathBuf {
        let path = self.0.join("ballast");
        let mut ballast = File::create(&path).unwrap();
        let block = vec![0; 1 << 20];
        let has_space = || {
            let stats = rustix::fs::statvfs(&self.0).unwrap();
            stats.f_bavail * 100 > stats.f_blocks
        };
        while has_space() {
            ballast.write_all(&block).unwrap();
        }
        path
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // The mount is only busy if the node is still running.
        let _ = unmount(&self.0, UnmountFlags::DETACH);
    }
}

async fn models(node: &Node) -> Vec<String> {
    let mut registry = RegistryClient::new(node.channel());
    let listed = registry.list_models(v1::ListModelsRequest::default()).await;
    let models = listed.unwrap().into_inner().models;
    models.into_iter().map(|model| model.name).collect()
}

/// Asserts that the error names these nodes and suggests a fix.
fn assert_disk_full(error: &Status, nodes: &str) {
    let code = error.metadata().get("covey-code").unwrap();
    assert_eq!(
        (error.code(), code.as_bytes()),
        (Code::ResourceExhausted, &b"disk_full"[..])
    );
    for part in [nodes, "free up space"] {
        assert!(error.message().contains(part), "{error:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mounts"]
async fn a_node_with_a_full_disk_rejects_writes_serves_reads_and_recovers_when_space_is_freed() {
    let mut cluster = Nodes::empty();
    let node = cluster.next_node().with(&["--memory", "512MiB"]);
    let disk = SmallDisk::mount_at(node.dir());
    cluster.bootstrap(node, 1, 1);
    cluster.settled(1).await;
    let node = cluster.node(0);
    create_model(node, "before").await.unwrap();
    let ballast = disk.fill();
    // The node notices within half a second. Each attempt needs a new model name.
    let mut number = 0;
    let error = until("writes are rejected", || {
        number += 1;
        let node = cluster.node(0);
        let name = format!("late-{number}");
        async move { create_model(node, &name).await.err() }
    })
    .await;
    assert_disk_full(&error, "node n1");
    assert!(models(node).await.contains(&"before".to_owned()));
    fs::remove_file(ballast).unwrap();
    until("writes are accepted again", || async {
        create_model(node, "after").await.ok()
    })
    .await;
    let models = models(node).await;
    assert!(
        ["before", "after"]
            .iter()
            .all(|name| models.contains(&(*name).to_owned())),
        "{models:?}"
    );
    cluster.node_mut(0).kill();
}

/// Returns the node at `position` once the cluster reports that its disk is full and it leads no group.
async fn stepped_down(cluster: &Nodes, position: usize) -> Option<v1::Node> {
    let status = cluster.status().await?;
    let address = cluster.node(position).api();
    let node = status.nodes.into_iter().find(|node| node.api_addr == address)?;
    (node.disk_full && node.leaders == 0 && status.groups_without_leader == 0).then_some(node)
}

fn restart(cluster: &mut Nodes, position: usize, fault: &str) {
    let node = cluster.node_mut(position);
    node.kill();
    node.set_fail_points(fault);
    node.start(None);
}

/// Creates an alert rule that notifies the receiver of full disks.
async fn watch_disks(node: &Node) {
    let rule = v1::AlertRule {
        name: "full-disks".to_owned(),
        watch: "disk".to_owned(),
        repeat_micros: 3_600_000_000,
        receivers: vec![receiver::NAME.to_owned()],
        ..v1::AlertRule::default()
    };
    let request = v1::ApplyAlertRuleRequest { rule: Some(rule) };
    let mut alerting = AlertingClient::new(node.channel());
    alerting.apply_alert_rule(request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_tolerates_one_full_disk_rejects_writes_at_two_and_alerts_without_data_loss() {
    const FULL: &str = "disk::used=return(99)";
    const NOT_FULL: &str = "disk::used=return(10)";
    let receiver = Receiver::start().await;
    let file = receiver.file();
    let mut cluster = Nodes::start_with(3, 2, &["--alert-receivers", file.to_str().unwrap()]).await;
    watch_disks(cluster.node(0)).await;

    restart(&mut cluster, 2, FULL);
    let third = until("the full node leads nothing", || stepped_down(&cluster, 2)).await;
    let detected_at = Instant::now();
    let subject = format!("node/{}", third.id);
    let first = receiver.wait_for(&subject, "raised", 1).await;
    assert!(
        detected_at.elapsed() < Duration::from_secs(10),
        "{:?}",
        detected_at.elapsed()
    );
    assert!(first[0].is_signed, "{first:?}");
    for position in 0..3 {
        let name = format!("one-{position}");
        create_model(cluster.node(position), &name).await.unwrap();
    }

    // The next leader resends the notifications with the same ID.
    let leader = leader_of(&cluster, 0).await;
    let other = 1 - leader;
    restart(&mut cluster, leader, FULL);
    let repeated = receiver.wait_for(&subject, "raised", 2).await;
    assert!(
        repeated.iter().all(|notification| notification.id == first[0].id),
        "{repeated:?}"
    );

    let second = until("the second full node leads nothing", || {
        stepped_down(&cluster, leader)
    })
    .await;
    let error = until("writes are rejected", || async {
        let error = create_model(cluster.node(other), "late").await.err();
        error.filter(|error| error.code() != Code::Unavailable)
    });
    let mut full = [second.id.clone(), third.id];
    full.sort_unstable();
    assert_disk_full(&error.await, &full.join(", "));
    assert!(models(cluster.node(leader)).await.len() >= 3, "reads continue");

    restart(&mut cluster, leader, NOT_FULL);
    until("writes are accepted again", || async {
        create_model(cluster.node(leader), "after").await.ok()
    })
    .await;
    let models = models(cluster.node(other)).await;
    for name in ["one-0", "one-1", "one-2", "after"] {
        assert!(
            models.contains(&name.to_owned()),
            "{name} is missing from {models:?}"
        );
    }
    receiver
        .wait_for(&format!("node/{}", second.id), "ended", 1)
        .await;
}
