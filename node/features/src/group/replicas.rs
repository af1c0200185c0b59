//! Routes each query to a replica of its group, preferring the local one.

use std::sync::Arc;

use covey_cluster::ReadPoint;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::{GroupId, Rejection};
use futures::future::join;

use super::hosted::{self, LocalQuery};
use super::peer::query_remote;
use super::{Bounds, GroupQuery, Query, Reply, batch, usage};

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
/// snapshot, so their replies are mutually consistent. Fails with [`Rejection::Moved`] if the queries were routed by an outdated
/// slot table.
pub async fn run_queries(
    ctx: &Context,
    caller: &Caller,
    queries: Vec<(GroupId, Bounds, Query)>,
) -> Result<Vec<(Reply, ReadPoint)>, Failure> {
    let mut queries = queries;
    for (group, bounds, _) in &mut queries {
        bounds.consistency = ctx
            .groups
            .choose_consistency(caller, *group, bounds.consistency)
            .await?;
    }
    usage::UsageRecorder::new(ctx).record_requests(queries.iter().map(|(.., query)| query));
    if caller.maintenance().is_some() {
        let rows = queries.iter().filter_map(|(.., query)| query.rows());
        ctx.groups.count_scanned(caller, rows.sum());
    }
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
        if matches!(reply.0, Reply::Moved) {
            return Err(Rejection::Moved(group).into());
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
            cuts_through: bounds.cuts_through,
            query: Arc::clone(query),
        })
    });
    let local = hosted::read(ctx, caller, local.collect());
    let remote: Vec<&GroupQuery> = queries
        .iter()
        .filter(|(group, ..)| !views.contains_key(group))
        .collect();
    // Remote reads are boxed, so that the future of a local read is small.
    let (local, remote) = if remote.is_empty() {
        (local.await, Ok(Vec::new()))
    } else {
        Box::pin(join(local, batch::query_nodes(ctx, caller, remote))).await
    };
    let mut local = local.into_iter();
    let mut remote = remote?.into_iter();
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
                Box::pin(query_remote(ctx, caller, *group, *bounds, query, None)).await?
            }
            Err(failure) => return Err(failure),
        });
    }
    Ok(replies)
}
