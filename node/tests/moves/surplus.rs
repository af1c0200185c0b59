//! An artifact's copies converge to the replication factor.

use std::collections::BTreeSet;
use std::future::ready;

use covey_proto::v1;
use covey_proto::v1::registry_client::RegistryClient;
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::registry::download;
use covey_testkit::terminal::Terminal;

const NODES: usize = 5;
const MODEL: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../examples/flights/models/lightgbm.txt"
);

/// The names of the nodes that store a chunk.
fn holders(cluster: &Nodes, chunk: &str) -> BTreeSet<String> {
    let stores = |position: &usize| {
        let directory = cluster.node(*position).dir().join("artifacts");
        directory.join(&chunk[..2]).join(chunk).exists()
    };
    (0..NODES)
        .filter(stores)
        .map(|position| format!("n{}", position + 1))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_nodes_keep_three_copies_of_an_artifact() {
    let mut cluster = Nodes::empty();
    let mut first = cluster.next_node();
    // The shortest grace period also gives the shortest pause between passes.
    first.set_options(&["--artifact-grace", "5m"]);
    cluster.bootstrap(first, 1, 3);
    cluster.settled(1).await;
    // Nodes that join one at a time are numbered by their position.
    for count in 2..=NODES {
        cluster.join();
        cluster.settled(count).await;
    }

    let content = std::fs::read(MODEL).unwrap();
    let upload = v1::UploadArtifactRequest {
        name: "lightgbm.txt".to_owned(),
        data: content.clone().into(),
    };
    let mut registry = RegistryClient::new(cluster.node(0).channel());
    let file = registry
        .upload_artifact(tokio_stream::iter([upload]))
        .await
        .unwrap()
        .into_inner();
    let copies = || holders(&cluster, &file.chunks[0]);
    until("the upload has three copies", || {
        ready((copies().len() == 3).then_some(()))
    })
    .await;

    Terminal::new(cluster.node(0)).succeeds(&["model", "import", "delay", "--file", MODEL]);
    for position in 0..NODES {
        assert_eq!(download(cluster.registry(position), file.clone()).await, content);
    }
    assert_eq!(copies().len(), NODES, "readers cache the chunk");

    // The group may still move to balance the nodes.
    until("only the three voters have a copy", || async {
        let (voters, _) = crate::moves::settled(cluster.node(0), 1).await;
        (voters.len() == 3 && copies() == voters).then_some(())
    })
    .await;
    for position in 0..NODES {
        assert_eq!(download(cluster.registry(position), file.clone()).await, content);
    }
}
