//! Queries between nodes: sends one to a remote replica, and serves one from a peer.

use std::sync::Arc;
use std::time::Duration;

use covey_cluster::ReadPoint;
use covey_proto::node::v1::{ReadFeaturesReply, ReadFeaturesRequest};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client;
use covey_runtime::peers::MESSAGE_BYTES_MAX;
use covey_state::catalog::InstalledView;
use covey_state::{GroupId, NodeId, Record, Rejection};
use tokio::time::Instant;

use super::hosted::{self, LocalQuery};
use super::{Bounds, Query, READING, Reply};

/// The size of a reply to another node without its values.
pub(super) const ENVELOPE_BYTES: usize = 1 << 10;

/// Serves a peer's query to a local group.
pub async fn serve(
    ctx: &Context,
    caller: &Caller,
    request: ReadFeaturesRequest,
) -> Result<ReadFeaturesReply, Failure> {
    let schemas = decode_schemas(&request.schemas)?;
    serve_with_schemas(ctx, caller, request, schemas).await
}

/// The schema of each view that a peer reads; `None` to use the group's copy.
pub(super) type PeerSchemas = Vec<Option<Arc<InstalledView>>>;

pub(super) fn decode_schemas(encoded: &[bytes::Bytes]) -> Result<PeerSchemas, Failure> {
    let mut schemas = PeerSchemas::with_capacity(encoded.len());
    for bytes in encoded {
        schemas.push(match group_client::decode_record(bytes)? {
            Record::View(schema) => Some(schema.into()),
            _ => None,
        });
    }
    Ok(schemas)
}

pub(super) fn encode_schema(view: &InstalledView) -> bytes::Bytes {
    group_client::encode_record(&Record::from(view.clone()), true)
}

pub(super) async fn serve_with_schemas(
    ctx: &Context,
    caller: &Caller,
    request: ReadFeaturesRequest,
    schemas: PeerSchemas,
) -> Result<ReadFeaturesReply, Failure> {
    let group = GroupId::new(request.group);
    let bounds = Bounds {
        through: (request.through > 0).then_some(request.through),
        cuts_through: request.cuts_through,
        ..Bounds::fresh(group_client::consistency_of(group, request.consistency.as_ref()))
    };
    let query: Query = group_client::decode(&request.reads)?;
    caller.reserve(&ctx.memory.requests, READING, query.reply_bytes())?;
    let (reply, point) = query_local(ctx, caller, group, bounds, query, schemas).await?;
    let positions = vec![v1::LogPosition {
        cluster: 0,
        group: group.get(),
        index: point.index,
    }];
    let staleness_micros = u64::try_from(point.staleness.as_micros()).unwrap_or(u64::MAX);
    let read_point = Some(v1::ReadPoint {
        positions,
        staleness_micros,
        incomplete_views: Vec::new(),
        input_lag_micros: None,
    });
    let values = group_client::encode(&reply);
    if values.len() > MESSAGE_BYTES_MAX - ENVELOPE_BYTES {
        let what = format!(
            "a response of {} bytes between nodes (request fewer rows or features at a time)",
            values.len()
        );
        let limit = MESSAGE_BYTES_MAX as u64;
        return Err(Failure::Rejected(Rejection::Limit { what, limit }));
    }
    Ok(ReadFeaturesReply { values, read_point })
}

async fn query_local(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
    bounds: Bounds,
    mut query: Query,
    schemas: PeerSchemas,
) -> Result<(Reply, ReadPoint), Failure> {
    if let Query::Nearest(nearest) = &mut query {
        nearest.set_time(ctx);
    }
    if let Query::FilteredNearest(search) = &mut query {
        search.nearest.set_time(ctx);
        let groups = [(group, bounds)];
        if let Some((found, points)) = ctx.vector_indexes.search(ctx, caller, search, &groups).await? {
            return Ok((Reply::FilteredNearest(found), points[0]));
        }
    }
    let (view, point) = ctx
        .groups
        .view_for_peer(group, bounds.consistency, caller.deadline)
        .await?;
    if let Query::Vectors(reads) = &mut query {
        for (index, read) in reads.iter_mut().enumerate() {
            match schemas.get(index).cloned().flatten() {
                Some(schema) => read.view = schema,
                None => read.use_schema_of(&view)?,
            }
        }
    }
    let query = Arc::new(query);
    let local_query = LocalQuery {
        view,
        through: bounds.through,
        cuts_through: bounds.cuts_through,
        query: Arc::clone(&query),
    };
    let mut replies = hosted::read(ctx, caller, vec![local_query]).await;
    let mut reply = replies.pop().expect("the query has a reply")?;
    if let (Query::FilteredNearest(search), Reply::FilteredNearest(found)) = (&*query, &mut reply) {
        found.state = ctx.vector_indexes.state(&search.nearest);
    }
    Ok((reply, point))
}

/// Queries remote replicas, nearest first, until one responds. A node that has already `failed` is tried last.
pub(super) async fn query_remote(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
    bounds: Bounds,
    query: &Query,
    failed: Option<NodeId>,
) -> Result<(Reply, ReadPoint), Failure> {
    let request = ReadFeaturesRequest {
        schemas: query.schemas(),
        ..peer_request(group, bounds, query)
    };
    let request = &request;
    let read = |node| async move {
        let started = Instant::now();
        let mut peer = ctx.peers.node_peer(node)?;
        let reply = peer.read_features(caller.request(request.clone())).await;
        let reply = reply.map_err(|status| Failure::from_peer(node, status))?;
        ctx.peers.record_latency(node, started.elapsed());
        Ok(reply.into_inner())
    };
    let mut nodes = ctx.groups.nearest(group, bounds.consistency);
    nodes.sort_by_key(|node| Some(*node) == failed);
    let reply = ctx.groups.call_replicas(caller, group, nodes, read).await?;
    decode_reply(ctx, caller, group, &reply)
}

/// The request for a query to a remote group, without schemas.
pub(super) fn peer_request(group: GroupId, bounds: Bounds, query: &Query) -> ReadFeaturesRequest {
    ReadFeaturesRequest {
        group: group.get(),
        consistency: Some(group_client::wire_consistency(group, bounds.consistency)),
        through: bounds.through.unwrap_or(0),
        cuts_through: bounds.cuts_through,
        reads: group_client::encode(query),
        schemas: Vec::new(),
    }
}

/// Decodes a remote group's reply, and reserves memory for it.
pub(super) fn decode_reply(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
    reply: &ReadFeaturesReply,
) -> Result<(Reply, ReadPoint), Failure> {
    caller.reserve(&ctx.memory.requests, READING, reply.values.len() as u64)?;
    let point = decode_read_point(group, reply.read_point.as_ref());
    Ok((group_client::decode(&reply.values)?, point))
}

fn decode_read_point(group: GroupId, wire: Option<&v1::ReadPoint>) -> ReadPoint {
    let index = wire
        .and_then(|point| point.positions.first())
        .map_or(0, |position| position.index);
    let staleness = Duration::from_micros(wire.map_or(0, |point| point.staleness_micros));
    ReadPoint {
        group,
        index,
        staleness,
    }
}
