//! Encryption at rest in a cluster with both encrypted and unencrypted nodes.

use std::fs;
use std::future::ready;
use std::ops::Range;
use std::path::{Path, PathBuf};

use covey_proto::v1;
use covey_proto::v1::registry_client::RegistryClient;
use covey_testkit::disk::any_file_contains;
use covey_testkit::nodes::{Node, Nodes, until};
use covey_testkit::process::assert_success;
use covey_testkit::terminal::Terminal;
use serde_json::Value;
use tonic::Code;

const SECRET: &str = "only for those who have the key";
/// Keeps logs short, so that a lagging node needs a snapshot.
const SHORT_LOGS: [&str; 2] = ["--snapshot-every", "40"];
/// The exit code of `covey verify` when a replica did not take part.
const NOT_COMPARED: i32 = 3;

/// Creates models, retrying on timeouts because the leader may just have been killed.
async fn create_models(node: &Node, numbers: Range<usize>) {
    let registry = RegistryClient::new(node.channel());
    for number in numbers {
        let request = v1::CreateModelRequest {
            name: format!("model-{number}"),
            description: SECRET.to_owned(),
        };
        until("the model exists", || async {
            let created = registry.clone().create_model(request.clone()).await;
            match created.map_err(|status| status.code()) {
                Ok(_) | Err(Code::AlreadyExists) => Some(()),
                Err(Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled) => None,
                Err(other) => panic!("{other:?}"),
            }
        })
        .await;
    }
}

/// Returns the user data files under `directory`, each with the ID of its data key.
fn data_keys(directory: &Path) -> Vec<(PathBuf, String)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let keys_under = |path: PathBuf| {
        if path.is_dir() {
            data_keys(&path)
        } else {
            let is_database_file = path
                .extension()
                .is_some_and(|extension| extension == "sst" || extension == "log");
            let is_chunk = path.components().any(|part| part.as_os_str() == "artifacts");
            if !is_database_file && !is_chunk {
                return Vec::new();
            }
            // The key ID follows the magic bytes.
            let header = fs::read(&path).unwrap_or_default().get(8..16).map(hex::encode);
            header.map(|key| (path, key)).into_iter().collect()
        }
    };
    entries.flat_map(|entry| keys_under(entry.path())).collect()
}

/// The newest data key of a node.
fn newest_key(node: &Node) -> String {
    let keyring = fs::read(node.dir().join("keyring.json")).unwrap();
    let keyring: Value = serde_json::from_slice(&keyring).unwrap();
    let last = keyring["keys"].as_array().unwrap().last().unwrap();
    last["id"].as_str().unwrap().to_owned()
}

/// Waits until all replicas have caught up enough to be compared, and asserts that they are equal.
async fn assert_replicas_equal(node: &Node) {
    let terminal = Terminal::new(node);
    let verified = until("all replicas can be compared", || {
        let verified = terminal.run("verify");
        ready((verified.status.code() != Some(NOT_COMPARED)).then_some(verified))
    })
    .await;
    assert_success(&verified);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_encrypts_existing_data_exchanges_snapshots_and_does_not_start_without_its_key() {
    let keys = tempfile::tempdir().unwrap();
    let key = keys.path().join("key");
    fs::write(&key, "5a".repeat(32)).unwrap();
    let with_key = [SHORT_LOGS.as_slice(), &["--key-file", key.to_str().unwrap()]].concat();

    let mut cluster = Nodes::start_with(3, 2, &SHORT_LOGS).await;
    create_models(cluster.node(0), 0..60).await;
    assert!(cluster.node_mut(1).stop().await);
    assert!(any_file_contains(cluster.node(1).dir(), SECRET));
    // The node falls behind the retained logs, so an unencrypted node sends it a snapshot.
    create_models(cluster.node(0), 60..220).await;
    cluster.node_mut(1).set_options(&with_key);
    cluster.node_mut(1).start(None);
    cluster.settled(3).await;
    assert_replicas_equal(cluster.node(1)).await;
    assert!(!any_file_contains(cluster.node(1).dir(), SECRET));

    // The reverse direction: with one unencrypted node down, the encrypted node holds half of the data to send.
    cluster.node_mut(2).kill();
    create_models(cluster.node(0), 220..380).await;
    cluster.node_mut(2).start(None);
    cluster.settled(3).await;
    assert_replicas_equal(cluster.node(1)).await;

    cluster.node_mut(1).kill();
    cluster.node_mut(1).set_options(&SHORT_LOGS);
    cluster.node_mut(1).start(None);
    assert!(
        !cluster.node_mut(1).wait_for_exit().await,
        "the node must not start without its key"
    );
    let log = cluster.node(1).log();
    assert!(log.contains("give its key with --key-file"), "{log}");
    cluster.node_mut(1).set_options(&with_key);
    cluster.node_mut(1).start(None);
    cluster.settled(3).await;
    assert!(!any_file_contains(cluster.node(1).dir(), SECRET));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_node_reencrypts_all_files_on_key_rotation() {
    let keys = tempfile::tempdir().unwrap();
    let key = keys.path().join("key");
    let old_key = "5a".repeat(32);
    let new_key = "6b".repeat(32);
    fs::write(&key, &old_key).unwrap();
    let mut cluster = Nodes::empty();
    let mut node = cluster.next_node().with(&["--key-file", key.to_str().unwrap()]);
    node.set_fail_points("keys::look=return");
    cluster.bootstrap(node, 2, 1);
    cluster.settled(1).await;
    create_models(cluster.node(0), 0..20).await;
    let part = v1::UploadArtifactRequest {
        name: "secret".to_owned(),
        data: SECRET.into(),
    };
    let mut registry = RegistryClient::new(cluster.node(0).channel());
    registry
        .upload_artifact(tokio_stream::iter([part]))
        .await
        .unwrap();
    let before = newest_key(cluster.node(0));
    let stored = data_keys(cluster.node(0).dir());
    assert!(
        stored.len() > 2 && stored.iter().all(|(_, key)| *key == before),
        "{stored:?}"
    );

    fs::write(&key, format!("{new_key}\n{old_key}\n")).unwrap();
    until("every file has a new data key", || {
        let newest = newest_key(cluster.node(0));
        let stored = data_keys(cluster.node(0).dir());
        let is_done = newest != before && stored.iter().all(|(_, key)| *key == newest);
        ready((is_done && stored.len() > 2).then_some(()))
    })
    .await;
    // The old key is no longer needed.
    fs::write(&key, &new_key).unwrap();
    cluster.node_mut(0).kill();
    cluster.node_mut(0).start(None);
    cluster.settled(1).await;
    let models = registry.list_models(v1::ListModelsRequest {}).await.unwrap();
    assert_eq!(models.into_inner().models.len(), 20);
}
