//! `covey verify` on real nodes: it compares replicas, reports differences, and rebuilds corrupt replicas.

use std::fs;
use std::path::Path;

use covey_cluster::{Identity, IdentityInterceptor};
use covey_proto::node::v1::CondemnRequest;
use covey_proto::node::v1::node_peer_client::NodePeerClient;
use covey_proto::v1;
use covey_proto::v1::admin_client::AdminClient;
use covey_proto::v1::registry_client::RegistryClient;
use covey_state::{Change, GroupId, Key, NodeId, Record};
use covey_storage::{StateDb, StateDbConfig};
use covey_testkit::nodes::{Node, Nodes, until};
use covey_testkit::registry::create_model;
use covey_testkit::terminal::Terminal;
use serde_json::Value;
use tonic::transport::Endpoint;

const G1: GroupId = GroupId::new(1);
/// Enough models that each record type fills several blocks of a file.
const MODELS: usize = 300;
/// Offsets into that file, in percent, of the catalog, the cached responses, and the audit log.
const CATALOG_PERCENT: usize = 0;
const RESPONSES_PERCENT: usize = 30;
const AUDIT_LOG_PERCENT: usize = 75;

/// Runs `covey verify`. Returns its exit code, its rows and its standard error.
fn verify(node: &Node, arguments: &[&str]) -> (Option<i32>, Value, String) {
    let output = Terminal::new(node).run(&[&["verify"], arguments].concat());
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    let rows = serde_json::from_slice(&output.stdout).unwrap_or(Value::Null);
    (output.status.code(), rows, stderr)
}

async fn create_models(node: &Node) {
    let mut registry = RegistryClient::new(node.channel());
    for number in 0..MODELS {
        let request = v1::CreateModelRequest {
            name: format!("model-{number}"),
            description: format!(
                "the {number}th of many models that only fill the store, {}",
                number * 7_919
            ),
        };
        registry.create_model(request).await.unwrap();
    }
}

/// Opens the state of a stopped node. This also moves the content of its write-ahead log into tables.
async fn open_state(node: &Node) -> StateDb {
    let path = node.dir().join("state");
    until("the state database is unlocked", || {
        std::future::ready(StateDb::open(&path, StateDbConfig::default()).ok())
    })
    .await
}

/// Waits until all replicas of all groups are equal.
async fn wait_until_replicas_equal(node: &Node) {
    until("all replicas are the same", || {
        let (code, _, _) = verify(node, &[]);
        std::future::ready((code == Some(0)).then_some(()))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_divergent_replica_is_reported_and_rebuilt_on_request() {
    let mut cluster = Nodes::start(3, 2).await;
    create_models(cluster.node(0)).await;
    let (code, rows, stderr) = verify(cluster.node(0), &[]);
    assert_eq!(code, Some(0), "{stderr}");
    let rows = rows.as_array().unwrap();
    let groups: Vec<&str> = rows.iter().map(|row| row["group"].as_str().unwrap()).collect();
    assert_eq!(groups, ["g0", "g1", "g2"]);
    for row in rows {
        assert_eq!(
            (&row["verdict"], row["compared"].as_array().unwrap().len()),
            (&"equal".into(), 3)
        );
        assert!(
            row["keys"].as_u64().unwrap() > 0 && row["bytes"].as_u64().unwrap() > 0,
            "{row}"
        );
    }

    assert!(cluster.node_mut(2).stop().await);
    {
        let group = open_state(cluster.node(2)).await.group(G1);
        let applied = group.applied().unwrap().unwrap();
        let mut batch = group.batch();
        batch.stage(Change::Put(Key::Model("nobody".to_owned()), Record::Number(1)));
        batch.commit(applied).unwrap();
    }
    cluster.node_mut(2).start(None);
    cluster.settled(3).await;

    let (code, rows, stderr) = verify(cluster.node(0), &["--group", "g1"]);
    assert_eq!(code, Some(1), "{stderr}");
    assert_eq!(rows[0]["verdict"], "different");
    let finding = &rows[0]["findings"][0];
    assert!(
        finding["detail"]
            .as_str()
            .unwrap()
            .starts_with("has state of group g1, table records, key Model(\"nobody\")"),
        "{finding}"
    );
    assert!(stderr.contains("--repair"), "{stderr}");

    let (code, rows, stderr) = verify(cluster.node(1), &["--group", "g1", "--repair"]);
    assert_eq!(code, Some(0), "{stderr}");
    assert_eq!(rows[0]["verdict"], "equal");
    let log = cluster.node(2).log();
    assert!(
        log.contains("erasing the corrupt replica") && log.contains("nobody"),
        "{log}"
    );
    cluster.settled(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flipped_bit_in_the_state_of_one_node_is_found_in_the_background_and_repaired() {
    flip_and_repair(AUDIT_LOG_PERCENT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rebuilt_replica_that_hits_the_old_corrupt_block_does_not_loop() {
    let log = flip_and_repair(RESPONSES_PERCENT).await;
    assert!(log.contains("a corrupt block stopped the database"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_catalog_is_not_reread_in_a_loop() {
    let log = flip_and_repair(CATALOG_PERCENT).await;
    let reads = log.matches("failed to read the catalog").count();
    assert!((1..100).contains(&reads), "{reads} reads");
}

/// Flips a bit at this percentage of a node's largest table, and waits until the corruption is repaired. Returns the node's log.
async fn flip_and_repair(percent: usize) -> String {
    let mut cluster = Nodes::start_with(3, 1, &["--verify-every", "2s"]).await;
    create_models(cluster.node(0)).await;
    wait_until_replicas_equal(cluster.node(0)).await;
    assert!(cluster.node_mut(1).stop().await);
    drop(open_state(cluster.node(1)).await);
    flip_in_largest(&cluster.node(1).dir().join("state").join("db"), percent);
    cluster.node_mut(1).start(None);

    // The corruption is detected by replica comparison, a read, or RocksDB compaction. The node may then exit, and expects to be
    // restarted.
    let request = cluster.node(1).dir().join("state").join("db.rewrite");
    let is_rewritten = |node: &Node| node.log().contains("rewriting the database");
    until("the node detects the corrupt block", || {
        keep_running(cluster.node_mut(1));
        std::future::ready((request.exists() || is_rewritten(cluster.node(1))).then_some(()))
    })
    .await;
    until("all three replicas are the same", || {
        keep_running(cluster.node_mut(1));
        let (code, rows, _) = verify(cluster.node(0), &[]);
        let is_complete = |row: &Value| row["compared"].as_array().unwrap().len() == 3;
        let equal = code == Some(0) && rows.as_array().unwrap().iter().all(is_complete);
        std::future::ready(equal.then_some(()))
    })
    .await;
    assert!(cluster.node(1).log().contains(".sst"), "the log names the file");

    // If the corrupt block is still in its file, the next start rewrites the database.
    cluster.node_mut(1).kill();
    cluster.node_mut(1).start(None);
    cluster.settled(3).await;
    assert!(!request.exists() && is_rewritten(cluster.node(1)));
    wait_until_replicas_equal(cluster.node(2)).await;
    let models = RegistryClient::new(cluster.node(1).channel())
        .list_models(v1::ListModelsRequest {})
        .await;
    assert_eq!(models.unwrap().into_inner().models.len(), MODELS);
    cluster.node(1).log()
}

/// Restarts a node whose process has exited on its own, like a supervisor.
fn keep_running(node: &mut Node) {
    if !node.is_running() {
        node.start(None);
    }
}

/// Flips a bit at `percent` of the way through the largest table.
fn flip_in_largest(directory: &Path, percent: usize) {
    let files = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let tables = files.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    let largest = tables
        .max_by_key(|path| fs::metadata(path).unwrap().len())
        .unwrap();
    let mut bytes = fs::read(&largest).unwrap();
    let offset = bytes.len() * percent / 100;
    bytes[offset] ^= 0x04;
    fs::write(&largest, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_replica_is_not_erased_while_the_quorum_needs_it() {
    let mut cluster = Nodes::start(3, 1).await;
    create_model_eventually(cluster.node(0), "before").await;
    // The corrupt replica must be kept even if it leads, because it cannot transfer leadership to the node that is down.
    transfer_leadership_to(cluster.node(1)).await;
    assert!(cluster.node_mut(2).stop().await);
    // One of three voters is down and another is corrupt, so the group needs the corrupt replica's vote.
    let peer = Endpoint::from_shared(format!("http://{}", cluster.node(1).peer())).unwrap();
    let status = cluster.status().await.unwrap();
    let id_of = |node: &Node| -> NodeId {
        let entry = status.nodes.iter().find(|entry| entry.peer_addr == node.peer());
        entry.unwrap().id.parse().unwrap()
    };
    let stopped = Identity {
        cluster: status.id.parse().unwrap(),
        node: id_of(cluster.node(2)),
        incarnation: 1,
    };
    let stamp = IdentityInterceptor::new(&stopped, id_of(cluster.node(1)));
    let request = CondemnRequest {
        group: G1.get(),
        reason: "a test says so".to_owned(),
    };
    NodePeerClient::with_interceptor(peer.connect().await.unwrap(), stamp)
        .condemn(request)
        .await
        .unwrap();
    until("the node reports that it cannot be rebuilt", || {
        let log = cluster.node(1).log();
        let reported =
            log.contains("a corrupt replica cannot be rebuilt yet") && log.contains("not a majority");
        std::future::ready(reported.then_some(()))
    })
    .await;
    create_model_eventually(cluster.node(0), "while-damaged").await;
    assert!(!cluster.node(1).log().contains("erasing the corrupt replica"));

    cluster.node_mut(2).start(None);
    until("the replica is erased", || {
        let erased = cluster.node(1).log().contains("erasing the corrupt replica");
        std::future::ready(erased.then_some(()))
    })
    .await;
    cluster.settled(3).await;
    wait_until_replicas_equal(cluster.node(0)).await;
}

async fn create_model_eventually(node: &Node, name: &str) {
    until("a model is created", || async {
        create_model(node, name).await.ok()
    })
    .await;
}

/// Transfers the leadership of the data group to this node.
async fn transfer_leadership_to(node: &Node) {
    let response = AdminClient::new(node.channel())
        .get_node(v1::GetNodeRequest {})
        .await;
    let to = response.unwrap().into_inner().node_id;
    until("the node leads", || {
        let arguments = ["group", "transfer-leader", "g1", "--to", &to];
        std::future::ready(Terminal::new(node).run(&arguments).status.success().then_some(()))
    })
    .await;
}
