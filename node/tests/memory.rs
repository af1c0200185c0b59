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
use covey_testkit::http;
use covey_testkit::nodes::{Nodes, until};
use futures::future::join_all;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use requests::{
    NARROW, WIDE, catalog, dataset, file_with_repeated_key, nulls, parts, read, rows, view_dataset,
};

/// The memory limit of the node.
const MEMORY: &str = "512MiB";
const MEMORY_BYTES: u64 = 512 << 20;
/// The client's message limit; larger than any response in these tests.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// The timeout of one request on a busy machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);

/// A single-node cluster and its client.
struct Fixture {
    nodes: Nodes,
    channel: Channel,
}

impl Fixture {
    /// Starts a node with little memory and declares the catalog.
    async fn new() -> Self {
        let nodes = Nodes::start_with(1, 1, &["--memory", MEMORY]).await;
        let endpoint = Endpoint::from_shared(nodes.node(0).endpoint()).unwrap();
        let channel = endpoint.timeout(REQUEST_TIMEOUT).connect().await.unwrap();
        let fixture = Self { nodes, channel };
        fixture.features().apply_catalog(catalog()).await.unwrap();
        fixture
    }

    fn features(&self) -> FeaturesClient<Channel> {
        FeaturesClient::new(self.channel.clone())
            .max_decoding_message_size(RESPONSE_BYTES_MAX)
            .max_encoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Pushes rows, retrying while the node is busy.
    async fn push(&self, request: v1::PushRequest) -> Result<v1::PushReply, Status> {
        until("the push is admitted", || {
            let mut features = self.features();
            let request = request.clone();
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
            let mut features = self.features();
            let request = request.clone();
            async move {
                let result = features.get_online_features(request).await;
                unless_busy(result.map(tonic::Response::into_inner))
            }
        })
        .await
    }

    async fn build(&self, spec: v1::DatasetSpec) -> Result<v1::DatasetManifest, Status> {
        let request = v1::BuildDatasetRequest {
            spec: Some(spec),
            ..Default::default()
        };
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
        let pid = self.nodes.node(0).pid().unwrap();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:"))
            .unwrap();
        let kibibytes: u64 = line.trim().trim_end_matches(" kB").parse().unwrap();
        kibibytes << 10
    }

    /// Checks that the node is alive, has stayed within its memory limit, and has released all request memory.
    async fn assert_healthy(mut self, scenario: &str) {
        until("all request memory is released", || async {
            let used = self.metric("covey_memory_used_bytes{part=\"requests\"}").await;
            (used == Some(0)).then_some(())
        })
        .await;
        assert!(self.nodes.node_mut(0).is_running(), "the node has exited");
        let peak = self.peak();
        println!("{scenario}: peak {} MiB of {MEMORY}", peak >> 20);
        assert!(peak < MEMORY_BYTES, "{peak} bytes of {MEMORY_BYTES}");
    }

    /// Reads a metric from the node.
    async fn metric(&self, name: &str) -> Option<u64> {
        let response = http::send(self.nodes.node(0).api(), "GET /metrics", "", b"").await;
        let page = String::from_utf8(response.body).unwrap();
        let value = page.lines().find_map(|line| line.strip_prefix(name))?;
        value.trim().parse().ok()
    }
}

/// `None` if the node rejected the request as busy.
fn unless_busy<T>(result: Result<T, Status>) -> Option<Result<T, Status>> {
    match result {
        Err(status) if is_rejected_as(&status, "busy") => {
            assert!(status.metadata().get("retry-after-ms").is_some(), "{status:?}");
            None
        }
        result => Some(result),
    }
}

fn is_rejected_as(status: &Status, name: &str) -> bool {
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
    assert!(is_rejected_as(status, "limit"), "{status:?}");
    for part in [hint, "MiB", "--memory"] {
        assert!(status.message().contains(part), "no `{part}` in {status:?}");
    }
}

#[tokio::test]
async fn concurrent_wide_reads_are_rejected_and_narrow_reads_are_served() {
    let fixture = Fixture::new().await;
    let rows_max = 10_000;
    fixture.push(rows(NARROW, 0..rows_max)).await.unwrap();
    let wide = join_all((0..10).map(|_| fixture.read(read(WIDE, rows_max)))).await;
    for result in wide {
        assert_limit(&result.unwrap_err(), "request fewer rows or features at a time");
    }
    let narrow = join_all((0..10).map(|_| fixture.read(read(NARROW, rows_max)))).await;
    for result in narrow {
        let reply = result.unwrap();
        assert_eq!(reply.features.unwrap().columns.len(), 20);
        assert!(
            reply
                .statuses
                .iter()
                .all(|column| column.statuses.len() == rows_max)
        );
    }
    let too_many = fixture.read(read(NARROW, rows_max + 1)).await.unwrap_err();
    assert!(too_many.message().contains("the limit is 10000"), "{too_many:?}");
    fixture.assert_healthy("ten concurrent reads").await;
}

#[tokio::test]
async fn a_read_of_long_strings_is_aborted_before_it_exhausts_memory() {
    let fixture = Fixture::new().await;
    // 4,000 rows of 32 KiB are 125 MiB.
    for start in (0..4_000).step_by(100) {
        fixture
            .push(requests::long_rows(start..start + 100))
            .await
            .unwrap();
    }
    let error = fixture.read(read(requests::LONG, 4_000)).await.unwrap_err();
    assert_limit(&error, "request fewer rows or features at a time");
    let reply = fixture.read(read(requests::LONG, 100)).await.unwrap();
    assert_eq!(
        reply.statuses[0].statuses().next(),
        Some(v1::FeatureStatus::Present)
    );
    // The same applies when these rows are the spine of a training set.
    let error = fixture.build(view_dataset()).await.unwrap_err();
    assert_limit(&error, "build it from fewer examples at a time");
    fixture.assert_healthy("long strings").await;
}

#[tokio::test]
async fn a_request_that_is_small_on_the_wire_but_large_in_memory_is_rejected_before_decoding() {
    let fixture = Fixture::new().await;
    let error = fixture.push(nulls(10_000_000)).await.unwrap_err();
    assert_limit(&error, "send it in smaller parts");
    let reply = fixture.push(rows(NARROW, 0..20_000)).await.unwrap();
    assert_eq!(reply.accepted, 20_000);
    fixture
        .assert_healthy("a push of twenty megabytes of nulls")
        .await;
}

#[tokio::test]
async fn a_highly_compressed_spine_file_is_read_incrementally() {
    // Encoding blocks this thread for longer than the keepalive timeout, so it must come before connecting.
    let file = file_with_repeated_key(1_000, 600_000);
    let long_keys = file_with_repeated_key(70_000, 1_000);
    let many_long_keys = file_with_repeated_key(60_000, 8_000);
    let fixture = Fixture::new().await;
    fixture.push(rows(NARROW, 0..100)).await.unwrap();
    // Uncompressed, the keys take 600 MB; the file has only a few thousand bytes.
    assert!(file.len() < 500_000, "{} bytes", file.len());
    let artifact = fixture.upload("keys.parquet", file).await;
    let manifest = fixture.build(dataset("keys", artifact)).await.unwrap();
    assert_eq!(manifest.rows, 600_000);
    // Overlong keys are rejected immediately. A file that needs too much memory is rejected while it is read.
    let longer = fixture.upload("long.parquet", long_keys).await;
    let error = fixture.build(dataset("long", longer)).await.unwrap_err();
    assert!(error.message().contains("more than 65536"), "{error:?}");
    let large = fixture.upload("large.parquet", many_long_keys).await;
    let error = fixture.build(dataset("large", large)).await.unwrap_err();
    assert_limit(&error, "one caller may take here");
    fixture.assert_healthy("files of repeated long keys").await;
}

#[tokio::test]
async fn one_caller_cannot_exhaust_the_memory_budget() {
    let fixture = Fixture::new().await;
    fixture.push(rows(NARROW, 0..10_000)).await.unwrap();
    let read_as = async |user: &'static str| {
        let mut request = tonic::Request::new(read(NARROW, 10_000));
        request.metadata_mut().insert("covey-user", user.parse().unwrap());
        fixture.features().get_online_features(request).await
    };
    // One caller far exceeds its concurrency budget. Some of its requests are rejected as busy, while another caller is still
    // served.
    let (greedy, modest) = tokio::join!(join_all((0..40).map(|_| read_as("greedy"))), async {
        until("another caller is served", || async {
            read_as("modest").await.ok()
        })
        .await
    });
    assert_eq!(modest.into_inner().statuses.len(), 20);
    for error in greedy.into_iter().filter_map(Result::err) {
        assert!(is_rejected_as(&error, "busy"), "{error:?}");
        assert!(error.message().contains("64MiB"), "{error:?}");
    }
    fixture.assert_healthy("forty reads from one caller").await;
}
