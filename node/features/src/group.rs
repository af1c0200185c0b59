//! Feature store queries against a single group, served by a local or remote replica.
//!
//! A query is served from one consistent view of the group. Invariant: every replica returns the same result, provided that it
//! has applied the log up to the query's bound.

mod books;
mod bounds;
mod current;
mod dead_letters;
mod hosted;
mod nearby;
mod nearest;
#[cfg(test)]
mod replay;
mod spine;
mod traces;
mod vectors;

use std::sync::Arc;
use std::time::Duration;

use covey_cluster::ReadPoint;
use covey_proto::node::v1::{ReadFeaturesReply, ReadFeaturesRequest};
use covey_proto::v1;
use covey_state::load::Retired;
use covey_state::{Fault, GroupId, Rejection, StateReader, ViewId};
use futures::future::{join, try_join_all};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

pub use bounds::Bounds;
pub(crate) use current::CurrentRows;
pub(crate) use dead_letters::FoundLetter;
use hosted::Hosted;
pub(crate) use nearest::{LOOKED_AT_MAX, Neighbours, Wanted as Nearest};
pub use spine::{SpinePage, SpineRow, SpineRows};
pub use traces::{Found, Search, text_of};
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
    Letters(Vec<FoundLetter>),
    /// See [`Query::Traces`].
    Traces(Found),
    /// See [`Query::Current`].
    Current(CurrentRows),
    /// See [`Query::Nearest`].
    Nearest(Neighbours),
}

/// Queries a group. Uses the local replica, voter or learner, if it can provide the consistency level and its store is healthy;
/// otherwise uses the nearest remote replica.
pub async fn ask(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
    bounds: Bounds,
    query: Query,
) -> Result<(Reply, ReadPoint), Failure> {
    let mut answers = ask_each(ctx, caller, vec![(group, bounds, query)]).await?;
    answers
        .pop()
        .ok_or_else(|| Failure::internal("querying a group", "no reply"))
}

/// Queries several groups and returns the replies in the same order. All groups with a local replica are read from one store
/// snapshot, so their replies are mutually consistent.
pub async fn ask_each(
    ctx: &Context,
    caller: &Caller,
    asked: Vec<(GroupId, Bounds, Query)>,
) -> Result<Vec<(Reply, ReadPoint)>, Failure> {
    books::Books::of(ctx).asked(asked.iter().map(|(.., query)| query));
    let asked: Vec<(GroupId, Bounds, Arc<Query>)> = asked
        .into_iter()
        .map(|(group, bounds, query)| (group, bounds, Arc::new(query)))
        .collect();
    let mut answers = ask_replicas(ctx, caller, &asked).await?;
    for ((group, bounds, query), answer) in asked.into_iter().zip(&mut answers) {
        if let Some(bounds) = bounds.beyond(answer.1.index) {
            *answer = ask_replicas(ctx, caller, &[(group, bounds, query)])
                .await?
                .remove(0);
        }
    }
    Ok(answers)
}

/// Queries one replica of each group.
async fn ask_replicas(
    ctx: &Context,
    caller: &Caller,
    asked: &[(GroupId, Bounds, Arc<Query>)],
) -> Result<Vec<(Reply, ReadPoint)>, Failure> {
    let mut hosted = Vec::with_capacity(asked.len());
    for (group, bounds, _) in asked {
        if ctx.groups.serves(*group, bounds.consistency).await {
            hosted.push((*group, bounds.consistency));
        }
    }
    let views = ctx.groups.views(hosted, caller.deadline).await?;
    let here = asked.iter().filter_map(|(group, bounds, query)| {
        let (view, _) = views.get(group)?;
        Some(Hosted {
            view: view.clone(),
            through: bounds.through,
            query: Arc::clone(query),
        })
    });
    let here = hosted::read(ctx, caller, here.collect());
    let there = asked.iter().filter(|(group, ..)| !views.contains_key(group));
    let there = there.map(|(group, bounds, query)| elsewhere(ctx, caller, *group, *bounds, query));
    let (here, there) = join(here, try_join_all(there)).await;
    let (mut here, mut there) = (here.into_iter(), there?.into_iter());
    let mut answers = Vec::with_capacity(asked.len());
    for (group, bounds, query) in asked {
        let Some((_, point)) = views.get(group) else {
            answers.extend(there.next());
            continue;
        };
        answers.push(match here.next().expect("every query has a reply") {
            Ok(reply) => (reply, *point),
            Err(Failure::Storage(error)) => {
                ctx.groups.not_here(*group, &error);
                elsewhere(ctx, caller, *group, *bounds, query).await?
            }
            Err(failure) => return Err(failure),
        });
    }
    Ok(answers)
}

/// Serves a peer's query to a local group.
pub async fn serve(
    ctx: &Context,
    caller: &Caller,
    request: ReadFeaturesRequest,
) -> Result<ReadFeaturesReply, Failure> {
    let group = GroupId::new(request.group);
    let bounds = Bounds {
        through: (request.through > 0).then_some(request.through),
        ..Bounds::fresh(group_client::consistency_of(group, request.consistency.as_ref()))
    };
    let query: Query = group_client::decode(&request.reads)?;
    caller.take(&ctx.memory.requests, READING, query.weight())?;
    let (reply, point) = here(ctx, caller, group, bounds, query).await?;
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

async fn here(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
    bounds: Bounds,
    mut query: Query,
) -> Result<(Reply, ReadPoint), Failure> {
    let (view, point) = ctx
        .groups
        .view(group, bounds.consistency, caller.deadline)
        .await?;
    if let Query::Vectors(reads) = &mut query {
        reads.iter_mut().try_for_each(|read| read.use_schema_of(&view))?;
    }
    let asked = Hosted {
        view,
        through: bounds.through,
        query: Arc::new(query),
    };
    let mut answers = hosted::read(ctx, caller, vec![asked]).await;
    let reply = answers.pop().expect("the query has a reply")?;
    Ok((reply, point))
}

/// Queries remote replicas, nearest first, until one responds.
async fn elsewhere(
    ctx: &Context,
    caller: &Caller,
    group: GroupId,
    bounds: Bounds,
    query: &Query,
) -> Result<(Reply, ReadPoint), Failure> {
    let request = ReadFeaturesRequest {
        group: group.get(),
        consistency: Some(group_client::wire_consistency(group, bounds.consistency)),
        through: bounds.through.unwrap_or(0),
        reads: group_client::encode(query),
    };
    let mut last = Failure::unavailable(format!("group {group}"));
    for node in ctx.groups.nearest(group, bounds.consistency) {
        let started = Instant::now();
        let asked = async {
            let mut peer = ctx.peers.node_peer(node)?;
            let reply = peer.read_features(caller.request(request.clone())).await;
            reply.map_err(|status| Failure::from_peer(node, status))
        };
        match asked.await {
            Ok(reply) => {
                let reply = reply.into_inner();
                ctx.peers.took(node, started.elapsed());
                caller.take(&ctx.memory.requests, READING, reply.values.len() as u64)?;
                return Ok((
                    group_client::decode(&reply.values)?,
                    point_of(group, reply.read_point.as_ref()),
                ));
            }
            Err(failure) => last = failure,
        }
    }
    Err(last)
}

fn point_of(group: GroupId, wire: Option<&v1::ReadPoint>) -> ReadPoint {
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
    /// An upper bound on the reply's memory, excluding strings.
    fn weight(&self) -> u64 {
        match self {
            Self::Vectors(reads) => {
                let weight = |read: &ViewRead| memory::of_table(read.rows.len(), read.sources.len());
                reads.iter().map(weight).sum()
            }
            Self::Spine(_) | Self::Newest(_) => spine::PAGE_BYTES_MAX as u64,
            Self::Point | Self::Letters { .. } | Self::Traces(_) | Self::Current(_) => 0,
            Self::Nearest(nearest) => memory::of_table(2 * nearest.count, 2),
        }
    }

    /// The ids of the views that the query reads. An erasure may search any id for leftover data.
    fn views(&self) -> Vec<ViewId> {
        match self {
            Self::Vectors(reads) => reads.iter().map(|read| read.view.id).collect(),
            Self::Spine(page) | Self::Newest(page) => vec![page.view],
            Self::Current(view) => vec![*view],
            Self::Nearest(nearest) => vec![nearest.view],
            Self::Point | Self::Letters { .. } | Self::Traces(_) => Vec::new(),
        }
    }

    /// The number of rows to read, if known in advance.
    fn rows(&self) -> Option<usize> {
        match self {
            Self::Point => Some(0),
            Self::Vectors(reads) => Some(reads.iter().map(|read| read.rows.len()).sum()),
            Self::Spine(_)
            | Self::Newest(_)
            | Self::Letters { .. }
            | Self::Traces(_)
            | Self::Current(_)
            | Self::Nearest(_) => None,
        }
    }
}

/// Reserves this many more bytes; an error stops the read.
type Pay<'a> = &'a dyn Fn(u64) -> Result<(), Fault>;

/// Executes a query against a view of the group.
fn answer(view: &dyn StateReader, query: &Query, through: Option<u64>, pay: Pay<'_>) -> Result<Reply, Fault> {
    for id in query.views() {
        if Retired::of(view, id)? == Some(Retired::Cleared) {
            return Err(Failure::unavailable("a view whose rows were replaced while they were read").into());
        }
    }
    Ok(match query {
        Query::Point => Reply::Point,
        Query::Vectors(reads) => {
            let read = |wanted| vectors::read_values(view, wanted, through, pay);
            Reply::Vectors(reads.iter().map(read).collect::<Result<_, _>>()?)
        }
        Query::Spine(page) => Reply::Spine(spine::read_page(view, page, through)?),
        Query::Newest(page) => Reply::Spine(spine::read_newest(view, page)?),
        Query::Traces(search) => Reply::Traces(traces::find(view, search)?),
        Query::Current(id) => Reply::Current(current::look_at(view, *id)?),
        Query::Nearest(nearest) => Reply::Nearest(nearest.search(view)?),
        Query::Letters { view: id, limit } => Reply::Letters(dead_letters::newest(view, *id, *limit)?),
    })
}
