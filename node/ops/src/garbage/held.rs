//! Finds, lists and releases the unreferenced chunks that an earlier release may have accepted as uploads.
//!
//! A client may have kept such a file's manifest, and expect to download it at any time. The cluster has no manifest for it, so the
//! operator sees chunks instead of files.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use covey_proto::retry::RetryPolicy;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::periodic::NextPass;
use covey_state::governance::erasure::files;
use covey_state::topology::NodeState;
use covey_state::{ClusterFeature, ClusterVersion, Digest, NodeId, Record};
use futures::future::{BoxFuture, join_all};
use futures::stream;
use tokio::time::{Instant, timeout};

use super::{ChunkTimes, for_each_record, jobs_first};

/// The maximum number of chunks in a request or response.
const PAGE_CHUNKS_MAX: usize = 10_000;
/// The pause after a survey, and after one that failed.
const SURVEY_INTERVAL: Duration = Duration::from_secs(3_600);
const RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_secs(5));

/// Surveys this node's chunks at startup, when the cluster version changes, and periodically, until none is held.
pub(super) fn run(ctx: Context) -> BoxFuture<'static, ()> {
    let start = (ctx.control.changes(), ctx.control.current().version());
    let upgrades = stream::unfold(start, |(mut changes, seen)| async move {
        let version = changes.wait_for(|it| it.version() != seen).await.ok()?.version();
        Some(((), (changes, version)))
    });
    let task = ctx.periodic("held uploads", SURVEY_INTERVAL).on_wakeup(upgrades);
    task.run_paced(ctx, |ctx, next| Box::pin(pass(ctx, next)))
}

async fn pass(ctx: &Context, next: &mut NextPass) -> Result<(), Failure> {
    if ctx.artifacts.ledger().is_settled() {
        return Ok(());
    }
    let caller = Caller::internal("garbage").restart(Instant::now() + SURVEY_INTERVAL);
    let surveyed = survey(ctx, &caller).await;
    next.after(if surveyed.is_ok() { SURVEY_INTERVAL } else { RETRY.backoff().next_delay() });
    let held = surveyed?;
    if !held.is_empty() {
        tracing::info!(
            chunks = held.len(),
            "keeping unreferenced artifact chunks of an earlier release; see `covey upgrade uploads`"
        );
    }
    Ok(())
}

/// Finds and records this node's held chunks that no record references.
async fn survey(ctx: &Context, caller: &Caller) -> Result<ChunkTimes, Failure> {
    let is_final = ctx
        .control
        .current()
        .version()
        .supports(ClusterFeature::HeldUploads);
    let mut held = ctx.artifacts.list_local().await?;
    held.retain(|digest, _| ctx.artifacts.ledger().is_held(digest));
    if !held.is_empty() {
        // Unlike in a collection, it is not enough that a running job may need a chunk: that would end its hold.
        let exclude = |record: &Record| {
            for digest in files::referenced_by(record)
                .into_iter()
                .flat_map(|file| &file.chunks)
            {
                held.remove(digest);
            }
            Ok(())
        };
        for_each_record(ctx, caller, &jobs_first(), exclude).await?;
    }
    let digests: BTreeSet<Digest> = held.keys().copied().collect();
    ctx.artifacts.hold(digests, is_final).await?;
    Ok(held)
}

/// A page of this node's held chunks.
pub fn list_local<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    request: &'a v1::ListHeldUploadsRequest,
) -> BoxFuture<'a, Result<v1::ListHeldUploadsReply, Failure>> {
    Box::pin(async move {
        let after = page_start(request)?;
        let mut held = survey(ctx, caller).await?;
        held.retain(|digest, _| Some(*digest) > after);
        let digests: Vec<Digest> = held.keys().copied().take(PAGE_CHUNKS_MAX).collect();
        let mut chunks = Vec::new();
        for (digest, disk_bytes) in ctx.artifacts.disk_bytes(digests).await? {
            let written = held[&digest].duration_since(UNIX_EPOCH).unwrap_or_default();
            chunks.push(v1::HeldChunk {
                sha256: digest.to_string(),
                disk_bytes,
                written_at_micros: i64::try_from(written.as_micros()).unwrap_or_default(),
                nodes: vec![ctx.groups.node().to_string()],
            });
        }
        Ok(page(chunks, Vec::new()))
    })
}

/// A page of the held chunks of all nodes that respond.
pub fn list<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    request: &'a v1::ListHeldUploadsRequest,
) -> BoxFuture<'a, Result<v1::ListHeldUploadsReply, Failure>> {
    Box::pin(async move {
        page_start(request)?;
        let on_node = |node: NodeId| async move {
            if node == ctx.groups.node() {
                return list_local(ctx, caller, request).await;
            }
            let mut peer = ctx.peers.node_peer(node)?;
            let response = peer.list_held_uploads(caller.request(request.clone())).await;
            Ok(response
                .map_err(|status| Failure::from_peer(node, status))?
                .into_inner())
        };
        let (pages, warnings) = on_all_nodes(ctx, caller, on_node).await;
        let mut merged: BTreeMap<String, v1::HeldChunk> = BTreeMap::new();
        for chunk in pages.into_iter().flat_map(|page| page.chunks) {
            if let Some(known) = merged.get_mut(&chunk.sha256) {
                known.written_at_micros = known.written_at_micros.max(chunk.written_at_micros);
                known.nodes.extend(chunk.nodes);
            } else {
                merged.insert(chunk.sha256.clone(), chunk);
            }
        }
        Ok(page(
            merged.into_values().take(PAGE_CHUNKS_MAX).collect(),
            warnings,
        ))
    })
}

/// Releases chunks on this node.
pub async fn release_local(ctx: &Context, request: &v1::ReleaseHeldUploadsRequest) -> Result<(), Failure> {
    ctx.artifacts.release(parse_chunks(request)?).await
}

/// Releases chunks on all nodes that respond.
pub fn release<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    request: &'a v1::ReleaseHeldUploadsRequest,
) -> BoxFuture<'a, Result<v1::ReleaseHeldUploadsReply, Failure>> {
    Box::pin(async move {
        parse_chunks(request)?;
        let on_node = |node: NodeId| async move {
            if node == ctx.groups.node() {
                return release_local(ctx, request).await;
            }
            let mut peer = ctx.peers.node_peer(node)?;
            let response = peer.release_held_uploads(caller.request(request.clone())).await;
            response
                .map(drop)
                .map_err(|status| Failure::from_peer(node, status))
        };
        let (_, warnings) = on_all_nodes(ctx, caller, on_node).await;
        Ok(v1::ReleaseHeldUploadsReply { warnings })
    })
}

/// The results of the nodes that succeed within half of the caller's time, and a warning for each other one.
async fn on_all_nodes<T, F>(
    ctx: &Context,
    caller: &Caller,
    call: impl Fn(NodeId) -> F,
) -> (Vec<T>, Vec<String>)
where
    F: Future<Output = Result<T, Failure>>,
{
    let (nodes, mut warnings) = members(ctx);
    let mut calls = Vec::new();
    let mut results = Vec::new();
    for node in &nodes {
        calls.push(timeout(caller.remaining() / 2, call(*node)));
    }
    let outcomes = join_all(calls).await;
    for (node, outcome) in nodes.into_iter().zip(outcomes) {
        match outcome {
            Ok(Ok(result)) => results.push(result),
            Ok(Err(failure)) => warnings.push(format!("node {node} was skipped: {}", chain(&failure))),
            Err(_) => warnings.push(format!("node {node} was skipped: it did not respond in time")),
        }
    }
    (results, warnings)
}

/// The nodes that can hold chunks, and a warning for each that runs an earlier release.
fn members(ctx: &Context) -> (Vec<NodeId>, Vec<String>) {
    let catalog = ctx.control.current();
    let mut nodes = Vec::new();
    let mut warnings = Vec::new();
    for node in catalog.nodes.values().filter(|it| it.state != NodeState::Removed) {
        let id = node.id;
        let release = &node.binary;
        if id == ctx.groups.node() || ClusterVersion::of_binary(release).supports(ClusterFeature::HeldUploads)
        {
            nodes.push(id);
        } else {
            warnings.push(format!("node {id} was skipped: it runs release {release}"));
        }
    }
    (nodes, warnings)
}

fn page(chunks: Vec<v1::HeldChunk>, warnings: Vec<String>) -> v1::ListHeldUploadsReply {
    let last = chunks.get(PAGE_CHUNKS_MAX - 1);
    let next_page_token = last.map(|chunk| chunk.sha256.clone()).unwrap_or_default();
    v1::ListHeldUploadsReply {
        chunks,
        next_page_token,
        warnings,
    }
}

fn page_start(request: &v1::ListHeldUploadsRequest) -> Result<Option<Digest>, Failure> {
    match request.page_token.as_str() {
        "" => Ok(None),
        token => parse_digest("page_token", token).map(Some),
    }
}

fn parse_chunks(request: &v1::ReleaseHeldUploadsRequest) -> Result<Vec<Digest>, Failure> {
    let count = request.sha256.len();
    if count > PAGE_CHUNKS_MAX {
        let reason = format!("it has {count} chunks, and at most {PAGE_CHUNKS_MAX} are allowed");
        return Err(Failure::invalid("sha256", reason));
    }
    request
        .sha256
        .iter()
        .map(|text| parse_digest("sha256", text))
        .collect()
}

fn parse_digest(field: &str, text: &str) -> Result<Digest, Failure> {
    text.parse()
        .map_err(|_| Failure::invalid(field, format!("`{text:.80}` is not a hexadecimal SHA-256")))
}
