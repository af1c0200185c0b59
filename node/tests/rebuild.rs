//! A node with a corrupt write-ahead log discards its data and rebuilds from its peers, but only when they do not need that data.

use std::fs;
use std::future::ready;
use std::path::{Path, PathBuf};

use covey_proto::v1;
use covey_proto::v1::registry_client::RegistryClient;
use covey_testkit::nodes::{Node, Nodes, until};
use covey_testkit::terminal::Terminal;

/// Enough models that the middle of the log has their entries.
const MODELS: usize = 200;

async fn create_models(node: &Node) {
    let mut registry = RegistryClient::new(node.channel());
    for number in 0..MODELS {
        let request = v1::CreateModelRequest {
            name: format!("model-{number}"),
            description: "one of many that only fill the log".to_owned(),
        };
        registry.create_model(request).await.unwrap();
    }
}

/// The path of the largest write-ahead log of the log database.
fn largest_log(node: &Node) -> PathBuf {
    let files = fs::read_dir(node.dir().join("raft"))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let logs = files.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
    logs.max_by_key(|path| fs::metadata(path).unwrap().len()).unwrap()
}

/// Flips a bit in the middle of a file.
fn flip(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x04;
    fs::write(path, bytes).unwrap();
}

/// Whether all replicas of all groups are equal, according to `covey verify`.
fn all_equal(node: &Node) -> bool {
    Terminal::new(node).run("verify").status.success()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_corrupt_wal_rebuilds_only_once_its_entries_are_not_needed() {
    let mut cluster = Nodes::start(3, 2).await;
    create_models(cluster.node(0)).await;
    // The first node was alone when the cluster was created, but it has learned the addresses of the others since.
    cluster.node_mut(0).kill();
    cluster.node_mut(2).kill();
    let corrupt = largest_log(cluster.node(0));
    flip(&corrupt);
    let marker = corrupt.with_file_name("witness");
    fs::write(&marker, "what is erased with the log").unwrap();
    cluster.node_mut(0).start(None);

    // One of three voters is down and another is corrupt, so the groups still need the corrupt node's entries.
    until("the node reports that it cannot rebuild yet", || {
        let log = cluster.node(0).log();
        ready(log.contains("this node cannot be rebuilt yet").then_some(()))
    })
    .await;
    let output = cluster.node(0).log();
    assert!(output.contains(&corrupt.display().to_string()), "{output}");
    assert!(marker.exists());

    cluster.node_mut(2).start(None);
    cluster.settled(3).await;
    until("all replicas are the same", || {
        ready(all_equal(cluster.node(1)).then_some(()))
    })
    .await;
    assert!(!marker.exists());
    assert!(cluster.node(0).log().contains("restarting with empty stores"));
    let models = RegistryClient::new(cluster.node(0).channel())
        .list_models(v1::ListModelsRequest {})
        .await;
    assert_eq!(models.unwrap().into_inner().models.len(), MODELS);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_artifact_chunk_is_repaired_before_it_is_read() {
    let mut cluster = Nodes::start(2, 1).await;
    let part = v1::UploadArtifactRequest {
        name: "model.json".to_owned(),
        data: vec![7; 5_000].into(),
    };
    let mut registry = RegistryClient::new(cluster.node(0).channel());
    let uploaded = registry.upload_artifact(tokio_stream::iter([part])).await;
    let name = uploaded.unwrap().into_inner().chunks.remove(0);
    let directory = cluster.node(1).dir().join("artifacts").join(&name[..2]);
    let file = directory.join(&name);
    until("both nodes have the file", || ready(file.exists().then_some(()))).await;
    let intact = fs::read(&file).unwrap();
    cluster.node_mut(1).kill();
    flip(&file);
    cluster.node_mut(1).start(None);
    until("the file is repaired", || {
        let found = fs::read(&file).unwrap_or_default();
        ready((found == intact).then_some(()))
    })
    .await;
}
