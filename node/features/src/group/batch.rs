//! Reads of several remote groups, with one call to each node. Requires cluster version 3.
//!
//! Invariant: a batch never fails a read. Each group without a reply is queried again on its own, on the other replicas first.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_cluster::ReadPoint;
use covey_proto::node::v1::{
    BatchedRead, ReadFeaturesBatchReply, ReadFeaturesBatchRequest, ReadFeaturesReply,
};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::peers::MESSAGE_BYTES_MAX;
use covey_state::catalog::InstalledView;
use covey_state::{ClusterFeature, NodeId};
use futures::future::{join_all, try_join_all};
use tokio::time::Instant;

use super::peer::{
    ENVELOPE_BYTES, decode_reply, decode_schemas, encode_schema, peer_request, query_remote,
    serve_with_schemas,
};
use super::{GroupQuery, Query, Reply};

/// Queries remote groups and returns the replies in the same order.
pub(super) async fn query_nodes(
    ctx: &Context,
    caller: &Caller,
    queries: Vec<&GroupQuery>,
) -> Result<Vec<(Reply, ReadPoint)>, Failure> {
    let can_batch = queries.len() > 1
        && ctx
            .control
            .current()
            .version()
            .supports(ClusterFeature::BulkReads);
    // The positions of the queries for each nearest node. Those under `None` are sent separately.
    let mut by_node: BTreeMap<Option<NodeId>, Vec<usize>> = BTreeMap::new();
    for (position, (group, bounds, query)) in queries.iter().enumerate() {
        // Pages and the reads of jobs are large, and gain nothing from sharing a message.
        let is_page = matches!(
            **query,
            Query::Spine(_) | Query::History(..) | Query::Newest(_) | Query::Bulk(_)
        );
        let is_small = !is_page && bounds.through.is_none();
        let node = if can_batch && is_small {
            ctx.groups.nearest(*group, bounds.consistency).first().copied()
        } else {
            None
        };
        by_node.entry(node).or_default().push(position);
    }
    let mut calls = Vec::with_capacity(by_node.len());
    for (node, positions) in &by_node {
        let selected = positions.iter().map(|position| queries[*position]).collect();
        calls.push(query_node(ctx, caller, *node, selected));
    }
    let replies = try_join_all(calls).await?.into_iter().flatten();
    let mut replies: Vec<_> = by_node.into_values().flatten().zip(replies).collect();
    replies.sort_unstable_by_key(|(position, _)| *position);
    Ok(replies.into_iter().map(|(_, reply)| reply).collect())
}

/// Sends the queries to `node` as one batch, and those that remain without a reply separately.
async fn query_node(
    ctx: &Context,
    caller: &Caller,
    node: Option<NodeId>,
    queries: Vec<&GroupQuery>,
) -> Result<Vec<(Reply, ReadPoint)>, Failure> {
    let node = if queries.len() > 1 { node } else { None };
    let mut batched = Vec::new();
    if let Some(node) = node {
        match send(ctx, caller, node, batch_request(&queries)).await {
            Ok(replies) => batched = replies,
            Err(failure) => tracing::debug!(%node, error = chain(&failure), "a batch of reads failed"),
        }
    }
    batched.resize_with(queries.len(), ReadFeaturesReply::default);
    let mut replies = Vec::with_capacity(queries.len());
    for (query, reply) in queries.into_iter().zip(batched) {
        replies.push(complete(ctx, caller, query, node, reply));
    }
    try_join_all(replies).await
}

/// Decodes a group's reply from a batch to `node`, or queries the group separately if that reply is empty.
async fn complete(
    ctx: &Context,
    caller: &Caller,
    (group, bounds, query): &GroupQuery,
    node: Option<NodeId>,
    reply: ReadFeaturesReply,
) -> Result<(Reply, ReadPoint), Failure> {
    if reply.read_point.is_some() {
        decode_reply(ctx, caller, *group, &reply)
    } else {
        Box::pin(query_remote(ctx, caller, *group, *bounds, query, node)).await
    }
}

async fn send(
    ctx: &Context,
    caller: &Caller,
    node: NodeId,
    request: ReadFeaturesBatchRequest,
) -> Result<Vec<ReadFeaturesReply>, Failure> {
    let started = Instant::now();
    let mut peer = ctx.peers.node_peer(node)?;
    let reply = peer.read_features_batch(caller.request(request)).await;
    let reply = reply.map_err(|status| Failure::from_peer(node, status))?;
    ctx.peers.record_latency(node, started.elapsed());
    Ok(reply.into_inner().replies)
}

/// The request for these queries, which has each schema once.
fn batch_request(queries: &[&GroupQuery]) -> ReadFeaturesBatchRequest {
    let mut views: Vec<&Arc<InstalledView>> = Vec::new();
    let mut reads = Vec::with_capacity(queries.len());
    for (group, bounds, query) in queries {
        let mut schemas = Vec::new();
        if let Query::Vectors(view_reads) = &**query {
            for read in view_reads {
                let known = views.iter().position(|view| Arc::ptr_eq(view, &read.view));
                schemas.push(known.unwrap_or(views.len()) as u64);
                if known.is_none() {
                    views.push(&read.view);
                }
            }
        }
        let request = Some(peer_request(*group, *bounds, query));
        reads.push(BatchedRead { request, schemas });
    }
    ReadFeaturesBatchRequest {
        reads,
        schemas: views.into_iter().map(|view| encode_schema(view)).collect(),
    }
}

/// Serves a peer's queries to several local groups. The reply to a query that fails, or that does not fit into the message, is
/// empty.
pub async fn serve_batch(
    ctx: &Context,
    caller: &Caller,
    batch: ReadFeaturesBatchRequest,
) -> Result<ReadFeaturesBatchReply, Failure> {
    let all_schemas = decode_schemas(&batch.schemas)?;
    let mut reads = Vec::with_capacity(batch.reads.len());
    for read in batch.reads {
        let mut schemas = Vec::with_capacity(read.schemas.len());
        for index in read.schemas {
            let schema = all_schemas.get(usize::try_from(index).unwrap_or(usize::MAX));
            let missing = || Failure::invalid("schemas", format!("the batch has no schema {index}"));
            schemas.push(schema.cloned().ok_or_else(missing)?);
        }
        reads.push(serve_with_schemas(
            ctx,
            caller,
            read.request.unwrap_or_default(),
            schemas,
        ));
    }
    let replies = fit(join_all(reads).await, MESSAGE_BYTES_MAX);
    Ok(ReadFeaturesBatchReply { replies })
}

/// Replaces failures, and the replies that exceed `free_bytes` in total, with empty replies.
fn fit(results: Vec<Result<ReadFeaturesReply, Failure>>, mut free_bytes: usize) -> Vec<ReadFeaturesReply> {
    let keep = |result: Result<ReadFeaturesReply, Failure>| {
        let reply = result.ok()?;
        free_bytes = free_bytes.checked_sub(reply.values.len() + ENVELOPE_BYTES)?;
        Some(reply)
    };
    results
        .into_iter()
        .map(keep)
        .map(Option::unwrap_or_default)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_and_oversized_replies_are_empty_and_the_others_are_kept() {
        let reply = |bytes: usize| ReadFeaturesReply {
            values: vec![0_u8; bytes].into(),
            read_point: Some(Default::default()),
        };
        let failure = Failure::unavailable("group 2");
        let results = vec![Ok(reply(100)), Err(failure), Ok(reply(101)), Ok(reply(100))];
        let empty = ReadFeaturesReply::default;
        assert_eq!(
            fit(results, 2 * (100 + ENVELOPE_BYTES)),
            [reply(100), empty(), empty(), reply(100)]
        );
    }
}
