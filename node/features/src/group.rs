//! Feature store queries against a single group, served by a local or remote replica.
//!
//! A query is served from one consistent view of the group. Invariant: every replica returns the same result, provided that it
//! has applied the log up to the query's bound.

mod batch;
mod bounds;
pub mod bulk;
pub mod column_pool;
mod current;
mod dead_letters;
mod hosted;
mod nearest;
mod new_rows;
#[cfg(test)]
mod replay;
mod spine;
mod traces;
mod usage;
mod vectors;

use std::sync::Arc;
use std::time::Duration;

use covey_cluster::ReadPoint;
use covey_proto::node::v1::{ReadFeaturesReply, ReadFeaturesRequest};
use covey_proto::v1;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::load::RetiredState;
use covey_state::row::RowVersion;
use covey_state::{
    ClusterVersion, Fault, GroupId, NodeId, Record, Rejection, Row, StateReader, ViewId, history,
};
use futures::future::join;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

pub use batch::serve_batch;
pub use bounds::Bounds;
pub(crate) use current::CurrentRows;
pub(crate) use dead_letters::{DeadLetterEntry, DetailedLetters, LetterQuery};
use hosted::LocalQuery;
pub(crate) use nearest::{NearestQuery as Nearest, Neighbours, SCANNED_ROWS_MAX};
pub use new_rows::{NewRows, NewRowsQuery};
pub use spine::{SpinePage, SpineRow, SpineRows};
pub use traces::{Search, TraceMatches, key_to_string};
pub use vectors::{FeatureStatus, ViewRead, ViewValues};

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client;
use covey_runtime::memory::{self, Purpose};
use covey_runtime::peers::MESSAGE_BYTES_MAX;

/// The purpose of the reserved memory, for error messages.
pub const READING: Purpose = Purpose {
    what: "reading these features",
    hint: "request fewer rows or features at a time",
};

/// The size of a reply to another node without its values.
const ENVELOPE_BYTES: usize = 1 << 10;

/// A query with its group and bounds.
type GroupQuery = (GroupId, Bounds, Arc<Query>);

/// A query to a group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Query {
    /// Only the read point of the group.
    Point,
    /// The feature values of entities in this group, view by view.
    Vectors(Vec<ViewRead>),
    /// A page of a view's history.
    Spine(SpinePage),
    /// The newest dead letters of a view.
    Letters {
        /// The view.
        view: ViewId,
        /// The maximum number of dead letters to return.
        limit: usize,
    },
    /// The group's stored data for some entities.
    Traces(Search),
    /// A summary of a view's current rows.
    Current(ViewId),
    /// The entities with the nearest vectors.
    Nearest(Nearest),
    /// A page of the newest rows of a view's entities.
    Newest(SpinePage),
    /// Since cluster version 3: like [`Self::Spine`], with [`SpinePage::keep_ties`].
    History(SpinePage, bool),
    /// Since cluster version 3: counts the rows after a log index.
    NewRows(NewRowsQuery),
    /// Since cluster version 3: dead letters with their details.
    LetterDetails(LetterQuery),
    /// Since cluster version 3: the history rows of a view with these entities and versions.
    Rows(ViewId, Vec<(EntityKey, RowVersion)>),
    /// Since cluster version 3: a read for a training set.
    Bulk(bulk::BulkQuery),
}

/// A group's reply. The variant matches the query.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Reply {
    /// See [`Query::Point`].
    Point,
    /// See [`Query::Vectors`].
    Vectors(Vec<ViewValues>),
    /// See [`Query::Spine`] and [`Query::Newest`].
    Spine(SpineRows),
    /// See [`Query::Letters`]; oldest first.
    Letters(Vec<DeadLetterEntry>),
    /// See [`Query::Traces`].
    Traces(TraceMatches),
    /// See [`Query::Current`].
    Current(CurrentRows),
    /// See [`Query::Nearest`].
    Nearest(Neighbours),
    /// See [`Query::History`]; with [`SpineRows::skipped_ties`].
    History(SpineRows, u64),
    /// See [`Query::NewRows`].
    NewRows(NewRows),
    /// See [`Query::LetterDetails`].
    LetterDetails(DetailedLetters),
    /// See [`Query::Rows`]; `None` for a row that history does not have.
    Rows(Vec<Option<Row>>),
    /// See [`Query::Bulk`].
    Bulk(bulk::BulkReply),
}

/// Reads a page of a view's history as of a group's log index. Before cluster version 3, ties are neither kept nor counted.
pub async fn read_history(
    ctx: &Context,
    caller: &Caller,
    (group, index): (GroupId, u64),
    page: SpinePage,
) -> Result<SpineRows, Failure> {
    let keep_ties = page.keep_ties;
    let query = match ctx.control.current().version() >= ClusterVersion::V3 {
        true => Query::History(page, keep_ties),
        false => Query::Spine(page),
    };
    match run_query(ctx, caller, group, Bounds::through(index), query)
        .await?
        .0
    {
        Reply::Spine(rows) => Ok(rows),
        Reply::History(rows, skipped_ties) => Ok(SpineRows { skipped_ties, ..rows }),
        _ => Err(Failure::internal(
            "reading history",
            "unexpected reply type from a group",
        )),
    }
}

/// Queries a group. Uses the local replica, voter or learner, if it can provide the consistency level and its store is healthy;
/// otherwise uses the nearest remote replica.
pub async fn run_query(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
    bounds: Bounds,
    query: Query,
) -> Result<(Reply, ReadPoint), Failure> {
    let mut replies = run_queries(ctx, caller, vec![(group, bounds, query)]).await?;
    replies
        .pop()
        .ok_or_else(|| Failure::internal("querying a group", "no reply"))
}

/// Queries several groups and returns the replies in the same order. All groups with a local replica are read from one store
/// snapshot, so their replies are mutually consistent.
pub async fn run_queries(
    ctx: &Context,
    caller: &Caller,
    queries: Vec<(GroupId, Bounds, Query)>,
) -> Result<Vec<(Reply, ReadPoint)>, Failure> {
    usage::UsageRecorder::new(ctx).record_requests(queries.iter().map(|(.., query)| query));
    let queries: Vec<GroupQuery> = queries
        .into_iter()
        .map(|(group, bounds, query)| (group, bounds, Arc::new(query)))
        .collect();
    let mut replies = query_replicas(ctx, caller, &queries).await?;
    for ((group, bounds, query), reply) in queries.into_iter().zip(&mut replies) {
        if let Some(bounds) = bounds.for_retry(reply.1.index) {
            *reply = query_replicas(ctx, caller, &[(group, bounds, query)])
                .await?
                .remove(0);
        }
    }
    Ok(replies)
}

/// Queries one replica of each group.
async fn query_replicas(
    ctx: &Context,
    caller: &Caller,
    queries: &[GroupQuery],
) -> Result<Vec<(Reply, ReadPoint)>, Failure> {
    let mut hosted = Vec::with_capacity(queries.len());
    for (group, bounds, _) in queries {
        if ctx.groups.serves(*group, bounds.consistency) {
            hosted.push((*group, bounds.consistency));
        }
    }
    let views = ctx.groups.views(hosted, caller.deadline).await?;
    let local = queries.iter().filter_map(|(group, bounds, query)| {
        let (view, _) = views.get(group)?;
        Some(LocalQuery {
            view: view.clone(),
            through: bounds.through,
            query: Arc::clone(query),
        })
    });
    let local = hosted::read(ctx, caller, local.collect());
    let remote: Vec<&GroupQuery> = queries
        .iter()
        .filter(|(group, ..)| !views.contains_key(group))
        .collect();
    // Remote reads are boxed, so that the future of a local read is small.
    let (local, remote) = match remote.is_empty() {
        true => (local.await, Ok(Vec::new())),
        false => Box::pin(join(local, batch::query_nodes(ctx, caller, remote))).await,
    };
    let (mut local, mut remote) = (local.into_iter(), remote?.into_iter());
    let mut replies = Vec::with_capacity(queries.len());
    for (group, bounds, query) in queries {
        let Some((_, point)) = views.get(group) else {
            replies.extend(remote.next());
            continue;
        };
        replies.push(match local.next().expect("every query has a reply") {
            Ok(reply) => (reply, *point),
            Err(Failure::Storage(error)) => {
                ctx.groups.on_local_read_error(caller, *group, &error);
                Box::pin(query_remote(ctx, caller, (*group, *bounds, &**query), None)).await?
            }
            Err(failure) => return Err(failure),
        });
    }
    Ok(replies)
}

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
type PeerSchemas = Vec<Option<Arc<InstalledView>>>;

fn decode_schemas(encoded: &[bytes::Bytes]) -> Result<PeerSchemas, Failure> {
    let mut schemas = PeerSchemas::with_capacity(encoded.len());
    for bytes in encoded {
        schemas.push(match group_client::decode_record(bytes)? {
            Record::View(schema) => Some(schema.into()),
            _ => None,
        });
    }
    Ok(schemas)
}

fn encode_schema(view: &InstalledView) -> bytes::Bytes {
    group_client::encode_record(&Record::from(view.clone()), true)
}

async fn serve_with_schemas(
    ctx: &Context,
    caller: &Caller,
    request: ReadFeaturesRequest,
    schemas: PeerSchemas,
) -> Result<ReadFeaturesReply, Failure> {
    let group = GroupId::new(request.group);
    let bounds = Bounds {
        through: (request.through > 0).then_some(request.through),
        ..Bounds::fresh(group_client::consistency_of(group, request.consistency.as_ref()))
    };
    let query: Query = group_client::decode(&request.reads)?;
    caller.reserve(&ctx.memory.requests, READING, query.reply_bytes())?;
    let (reply, point) = query_local(ctx, caller, group, bounds, (query, schemas)).await?;
    let positions = vec![v1::LogPosition {
        group: group.get(),
        index: point.index,
    }];
    let staleness_micros = u64::try_from(point.staleness.as_micros()).unwrap_or(u64::MAX);
    let read_point = Some(v1::ReadPoint {
        positions,
        staleness_micros,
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
    (mut query, schemas): (Query, PeerSchemas),
) -> Result<(Reply, ReadPoint), Failure> {
    let (view, point) = ctx
        .groups
        .view(group, bounds.consistency, caller.deadline)
        .await?;
    if let Query::Vectors(reads) = &mut query {
        for (index, read) in reads.iter_mut().enumerate() {
            match schemas.get(index).cloned().flatten() {
                Some(schema) => read.view = schema,
                None => read.use_schema_of(&view)?,
            }
        }
    }
    let local_query = LocalQuery {
        view,
        through: bounds.through,
        query: Arc::new(query),
    };
    let mut replies = hosted::read(ctx, caller, vec![local_query]).await;
    let reply = replies.pop().expect("the query has a reply")?;
    Ok((reply, point))
}

/// Queries remote replicas, nearest first, until one responds. A node that has already `failed` is tried last.
async fn query_remote(
    ctx: &Context,
    caller: &Caller,
    (group, bounds, query): (GroupId, Bounds, &Query),
    failed: Option<NodeId>,
) -> Result<(Reply, ReadPoint), Failure> {
    let request = ReadFeaturesRequest {
        schemas: query.schemas(),
        ..peer_request(group, bounds, query)
    };
    let mut last_error = Failure::unavailable(format!("group {group}"));
    let mut nodes = ctx.groups.nearest(group, bounds.consistency);
    nodes.sort_by_key(|node| Some(*node) == failed);
    for node in nodes {
        let started = Instant::now();
        let call = async {
            let mut peer = ctx.peers.node_peer(node)?;
            let reply = peer.read_features(caller.request(request.clone())).await;
            reply.map_err(|status| Failure::from_peer(node, status))
        };
        match call.await {
            Ok(reply) => {
                ctx.peers.record_latency(node, started.elapsed());
                return decode_reply(ctx, caller, group, reply.get_ref());
            }
            Err(failure) => last_error = failure,
        }
    }
    Err(last_error)
}

/// The request for a query to a remote group, without schemas.
fn peer_request(group: GroupId, bounds: Bounds, query: &Query) -> ReadFeaturesRequest {
    ReadFeaturesRequest {
        group: group.get(),
        consistency: Some(group_client::wire_consistency(group, bounds.consistency)),
        through: bounds.through.unwrap_or(0),
        reads: group_client::encode(query),
        schemas: Vec::new(),
    }
}

/// Decodes a remote group's reply, and reserves memory for it.
fn decode_reply(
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

impl Query {
    /// The schemas for a remote read. A group lacks a pinned schema version that predates the view's last bulk load.
    fn schemas(&self) -> Vec<bytes::Bytes> {
        let Self::Vectors(reads) = self else {
            return Vec::new();
        };
        reads.iter().map(|read| encode_schema(&read.view)).collect()
    }

    /// An upper bound on the reply's memory, excluding strings.
    fn reply_bytes(&self) -> u64 {
        match self {
            Self::Vectors(reads) => {
                let weight = |read: &ViewRead| memory::estimate_table(read.rows.len(), read.sources.len());
                reads.iter().map(weight).sum()
            }
            Self::Spine(_) | Self::History(..) | Self::Newest(_) => spine::PAGE_BYTES_MAX as u64,
            Self::Point
            | Self::Letters { .. }
            | Self::LetterDetails(_)
            | Self::NewRows(_)
            | Self::Traces(_)
            | Self::Rows(..)
            | Self::Current(_) => 0,
            Self::Bulk(query) => query.reply_bytes(),
            Self::Nearest(nearest) => memory::estimate_table(2 * nearest.count, 2),
        }
    }

    /// The ids of the views that the query reads. An erasure may search any id for leftover data.
    fn views(&self) -> Vec<ViewId> {
        match self {
            Self::Vectors(reads) => reads.iter().map(|read| read.view.id).collect(),
            Self::Spine(page) | Self::History(page, _) | Self::Newest(page) => vec![page.view],
            Self::Current(view) | Self::Rows(view, _) => vec![*view],
            Self::Bulk(query) => vec![query.view()],
            Self::Nearest(nearest) => vec![nearest.view],
            Self::Point
            | Self::Letters { .. }
            | Self::LetterDetails(_)
            | Self::NewRows(_)
            | Self::Traces(_) => Vec::new(),
        }
    }

    /// The number of rows to read, if known in advance.
    fn rows(&self) -> Option<usize> {
        match self {
            Self::Point => Some(0),
            Self::Rows(_, rows) => Some(rows.len()),
            Self::Vectors(reads) => Some(reads.iter().map(|read| read.rows.len()).sum()),
            Self::Spine(_)
            | Self::History(..)
            | Self::Newest(_)
            | Self::Letters { .. }
            | Self::LetterDetails(_)
            | Self::NewRows(_)
            | Self::Traces(_)
            | Self::Current(_)
            | Self::Bulk(_)
            | Self::Nearest(_) => None,
        }
    }
}

/// Reserves this many more bytes; an error stops the read.
type ReserveMemory<'a> = &'a dyn Fn(u64) -> Result<(), Fault>;

/// Executes a query against a view of the group.
fn execute_query(
    view: &dyn StateReader,
    query: &Query,
    through: Option<u64>,
    reserve: ReserveMemory<'_>,
) -> Result<Reply, Fault> {
    for id in query.views() {
        if RetiredState::of(view, id)? == Some(RetiredState::Cleared) {
            return Err(Failure::unavailable("a view that was replaced or deleted while it was read").into());
        }
    }
    Ok(match query {
        Query::Point => Reply::Point,
        Query::Vectors(reads) => {
            let read = |view_read| vectors::read_values(view, view_read, through, reserve);
            Reply::Vectors(reads.iter().map(read).collect::<Result<_, _>>()?)
        }
        Query::Spine(page) => Reply::Spine(spine::read_page(view, page, through)?),
        Query::History(page, keep_ties) => {
            let rows = spine::read_page(
                view,
                &SpinePage {
                    keep_ties: *keep_ties,
                    ..page.clone()
                },
                through,
            )?;
            let skipped_ties = rows.skipped_ties;
            Reply::History(rows, skipped_ties)
        }
        Query::NewRows(query) => Reply::NewRows(new_rows::count(view, query)?),
        Query::Newest(page) => Reply::Spine(spine::read_newest(view, page)?),
        Query::Rows(id, rows) => {
            let find =
                |(entity, version): &(EntityKey, RowVersion)| history::find(view, (entity, *id), *version);
            Reply::Rows(rows.iter().map(find).collect::<Result<_, _>>()?)
        }
        Query::Bulk(query) => Reply::Bulk(query.execute(view, through, reserve)?),
        Query::Traces(search) => Reply::Traces(traces::find(view, search)?),
        Query::Current(id) => Reply::Current(current::summarize(view, *id)?),
        Query::Nearest(nearest) => Reply::Nearest(nearest.search(view)?),
        Query::LetterDetails(query) => Reply::LetterDetails(dead_letters::detailed(view, *query)?),
        Query::Letters { view: id, limit } => Reply::Letters(dead_letters::newest(view, *id, *limit)?),
    })
}
