//! Tests every limit that a client can reach, on a node with little memory. The node must stay up and within its memory limit,
//! the error must name the limit, and harmless requests must still succeed.
//!
//! The assertions use the process's peak RSS, which works for every user and in every container.

#![cfg(target_os = "linux")]

mod requests;

use std::time::Duration;

use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;
use covey_proto::v1::registry_client::RegistryClient;
use covey_testkit::nodes::{Nodes, until};
use futures::future::join_all;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use requests::{
    NARROW, WIDE, catalog, dataset, file_of_repeated_texts, nulls, parts, read, rows, view_dataset,
};

/// The memory limit of the node.
const MEMORY: &str = "512MiB";
const MEMORY_BYTES: u64 = 512 << 20;
/// The client's message limit; larger than any response in these tests.
const ANSWER_BYTES_MAX: usize = 256 << 20;
/// The timeout of one request on a busy machine.
const PATIENCE: Duration = Duration::from_secs(300);

/// A single-node cluster and its client.
struct World {
    nodes: Nodes,
    channel: Channel,
}

impl World {
    /// Starts a node with little memory and declares the catalog.
    async fn new() -> Self {
        let nodes = Nodes::start_with(1, 1, &["--memory", MEMORY]).await;
        let endpoint = Endpoint::from_shared(format!("http://{}", nodes.node(0).api())).unwrap();
        let channel = endpoint.timeout(PATIENCE).connect().await.unwrap();
        let world = Self { nodes, channel };
        world.features().apply_catalog(catalog()).await.unwrap();
        world
    }

    fn features(&self) -> FeaturesClient<Channel> {
        FeaturesClient::new(self.channel.clone())
            .max_decoding_message_size(ANSWER_BYTES_MAX)
            .max_encoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Pushes rows, retrying while the node is busy.
    async fn push(&self, request: v1::PushRequest) -> Result<v1::PushReply, Status> {
        until("the push is admitted", || {
            let (mut features, request) = (self.features(), request.clone());
            async move { unless_busy(features.push(request).await.map(tonic::Response::into_inner)) }
        })
        .await
    }

    /// Reads features, retrying while the node is busy.
    async fn read(
        &self,
        request: v1::GetOnlineFeaturesRequest,
    ) -> Result<v1::GetOnlineFeaturesReply, Status> {
        until("the read is admitted", || {
            let (mut features, request) = (self.features(), request.clone());
            async move {
                let answer = features.get_online_features(request).await;
                unless_busy(answer.map(tonic::Response::into_inner))
            }
        })
        .await
    }

    async fn build(&self, spec: v1::DatasetSpec) -> Result<v1::DatasetManifest, Status> {
        let request = v1::BuildDatasetRequest { spec: Some(spec) };
        let mut progress = self.features().build_dataset(request).await?.into_inner();
        let mut manifest = None;
        while let Some(message) = progress.message().await? {
            manifest = message.manifest;
        }
        Ok(manifest.unwrap())
    }

    async fn upload(&self, name: &str, file: Vec<u8>) -> v1::Artifact {
        let mut registry = RegistryClient::new(self.channel.clone());
        let parts = futures::stream::iter(parts(name, file));
        registry.upload_artifact(parts).await.unwrap().into_inner()
    }

    /// The node's peak RSS in bytes.
    fn peak(&self) -> u64 {
        let process = self.nodes.node(0).process().unwrap();
        let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap();
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:"))
            .unwrap();
        let kibibytes: u64 = line.trim().trim_end_matches(" kB").parse().unwrap();
        kibibytes << 10
    }

    /// Checks that the node is alive, has stayed within its memory limit, and has released all request memory.
    async fn check_well(mut self, tried: &str) {
        until("all request memory is released", || async {
            let used = self.metric("covey_memory_used_bytes{part=\"requests\"}").await;
            (used == Some(0)).then_some(())
        })
        .await;
        assert!(self.nodes.node_mut(0).runs(), "the node has exited");
        let peak = self.peak();
        println!("{tried}: peak {} MiB of {MEMORY}", peak >> 20);
        assert!(peak < MEMORY_BYTES, "{peak} bytes of {MEMORY_BYTES}");
    }

    /// Reads a metric from the node.
    async fn metric(&self, name: &str) -> Option<u64> {
        let page = requests::page(self.nodes.node(0).api(), "/metrics").await;
        let value = page.lines().find_map(|line| line.strip_prefix(name))?;
        value.trim().parse().ok()
    }
}

/// `None` if the node rejected the request as busy.
fn unless_busy<T>(answer: Result<T, Status>) -> Option<Result<T, Status>> {
    match answer {
        Err(status) if is_refused_as(&status, "busy") => {
            assert!(status.metadata().get("retry-after-ms").is_some(), "{status:?}");
            None
        }
        answer => Some(answer),
    }
}

fn is_refused_as(status: &Status, name: &str) -> bool {
    let code = match name {
        "limit" => Code::InvalidArgument,
        _ => Code::ResourceExhausted,
    };
    status.code() == code
        && status
            .metadata()
            .get("covey-code")
            .is_some_and(|code| code == name)
}

/// Asserts a non-retryable error that names the limit and suggests a fix.
fn assert_limit(status: &Status, hint: &str) {
    assert!(is_refused_as(status, "limit"), "{status:?}");
    for part in [hint, "MiB", "--memory"] {
        assert!(status.message().contains(part), "no `{part}` in {status:?}");
    }
}

#[tokio::test]
async fn ten_reads_of_a_million_values_each_are_refused_and_those_of_twenty_columns_answered() {
    let world = World::new().await;
    let rows_max = 10_000;
    world.push(rows(NARROW, 0..rows_max)).await.unwrap();
    let wide = join_all((0..10).map(|_| world.read(read(WIDE, rows_max)))).await;
    for answer in wide {
        assert_limit(&answer.unwrap_err(), "ask for fewer rows or features at a time");
    }
    let narrow = join_all((0..10).map(|_| world.read(read(NARROW, rows_max)))).await;
    for answer in narrow {
        let reply = answer.unwrap();
        assert_eq!(reply.features.unwrap().columns.len(), 20);
        assert!(
            reply
                .statuses
                .iter()
                .all(|column| column.statuses.len() == rows_max)
        );
    }
    let many = world.read(read(NARROW, rows_max + 1)).await.unwrap_err();
    assert!(many.message().contains("the limit is 10000"), "{many:?}");
    world.check_well("ten concurrent reads").await;
}

#[tokio::test]
async fn long_texts_in_rows_stop_a_read_before_they_fill_the_memory() {
    let world = World::new().await;
    // 4,000 rows of 32 KiB are 125 MiB.
    for start in (0..4_000).step_by(100) {
        world.push(requests::long_rows(start..start + 100)).await.unwrap();
    }
    let refused = world.read(read(requests::LONG, 4_000)).await.unwrap_err();
    assert_limit(&refused, "ask for fewer rows or features at a time");
    let reply = world.read(read(requests::LONG, 100)).await.unwrap();
    assert_eq!(
        reply.statuses[0].statuses().next(),
        Some(v1::FeatureStatus::Present)
    );
    // The same applies when these rows are the spine of a training set.
    let refused = world.build(view_dataset()).await.unwrap_err();
    assert_limit(&refused, "build it from fewer examples at a time");
    world.check_well("long strings").await;
}

#[tokio::test]
async fn a_request_that_is_small_on_the_wire_and_large_in_memory_is_refused_before_it_is_decoded() {
    let world = World::new().await;
    let refused = world.push(nulls(10_000_000)).await.unwrap_err();
    assert_limit(&refused, "send it in smaller parts");
    let reply = world.push(rows(NARROW, 0..20_000)).await.unwrap();
    assert_eq!(reply.accepted, 20_000);
    world.check_well("a push of twenty megabytes of nulls").await;
}

#[tokio::test]
async fn a_short_file_of_examples_with_long_keys_is_read_as_it_unfolds() {
    let world = World::new().await;
    world.push(rows(NARROW, 0..100)).await.unwrap();
    // Uncompressed, the keys take 600 MB; the file has only a few thousand bytes.
    let file = file_of_repeated_texts(1_000, 600_000);
    assert!(file.len() < 500_000, "{} bytes", file.len());
    let artifact = world.upload("keys.parquet", file).await;
    let manifest = world.build(dataset("keys", artifact)).await.unwrap();
    assert_eq!(manifest.rows, 600_000);
    // Overlong keys are rejected immediately. A file that needs too much memory is rejected while it is read.
    let longer = world
        .upload("long.parquet", file_of_repeated_texts(70_000, 1_000))
        .await;
    let refused = world.build(dataset("long", longer)).await.unwrap_err();
    assert!(refused.message().contains("more than 65536"), "{refused:?}");
    let large = world
        .upload("large.parquet", file_of_repeated_texts(60_000, 100_000))
        .await;
    let refused = world.build(dataset("large", large)).await.unwrap_err();
    assert_limit(&refused, "one caller may take here");
    world.check_well("files of repeated long keys").await;
}

#[tokio::test]
async fn the_memory_of_one_caller_is_not_that_of_all() {
    let world = World::new().await;
    world.push(rows(NARROW, 0..10_000)).await.unwrap();
    let ask = async |user: &'static str| {
        let mut request = tonic::Request::new(read(NARROW, 10_000));
        request.metadata_mut().insert("covey-user", user.parse().unwrap());
        world.features().get_online_features(request).await
    };
    // One caller far exceeds its concurrency budget. Some of its requests are rejected as busy, while another caller is still
    // served.
    let (greedy, modest) = tokio::join!(join_all((0..40).map(|_| ask("greedy"))), async {
        until("another caller is served", || async { ask("modest").await.ok() }).await
    });
    assert_eq!(modest.into_inner().statuses.len(), 20);
    for refused in greedy.into_iter().filter_map(Result::err) {
        assert!(is_refused_as(&refused, "busy"), "{refused:?}");
        assert!(refused.message().contains("64MiB"), "{refused:?}");
    }
    world.check_well("forty reads from one caller").await;
}
