//! Point-in-time reads at fixed log indexes, for clients that divide one join into many requests.
//!
//! Invariant: the values equal those of a training set with the same plan and log indexes, except that a transformation of a
//! window that ends in the future is always null.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::rows::read::Cutoff;
use covey_state::slot::Span;
use covey_state::topology::split::SlotTable;
use covey_state::{GroupId, Value};
use futures::future::BoxFuture;

use crate::group::{self, Bounds, Query, READING, Reply};
use crate::lookup::{self, ReadTimes, Times, Vectors};
use crate::{future, retention, transform};

/// A log index that includes every acknowledged write, for each of these groups and their descendants.
///
/// A pinned group's child is pinned too if and only if its cut is at or before the group's index.
pub async fn pin(
    ctx: &Context,
    caller: &Caller,
    roots: BTreeSet<GroupId>,
) -> Result<BTreeMap<GroupId, u64>, Failure> {
    pin_with(ctx, caller, roots, Consistency::Linearizable).await
}

/// Like [`pin`], but the indexes are only as recent as `consistency` requires.
pub fn pin_with<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    roots: BTreeSet<GroupId>,
    consistency: Consistency,
) -> BoxFuture<'a, Result<BTreeMap<GroupId, u64>, Failure>> {
    Box::pin(async move {
        loop {
            let catalog = ctx.control.current();
            let mut groups = BTreeSet::new();
            for root in &roots {
                groups.extend(catalog.slots.family(*root));
            }
            let mut queries = Vec::with_capacity(groups.len());
            for group in &groups {
                let bounds = Bounds::fresh(consistency).whole(&catalog.slots, *group);
                queries.push((*group, bounds, Query::Point));
            }
            let replies = group::run_queries(ctx, caller, queries).await;
            if let Some(replies) = ctx.groups.unless_moved(caller, &catalog.slots, replies).await? {
                let indexes = replies.into_iter().map(|(_, point)| point.index);
                return Ok(groups.into_iter().zip(indexes).collect());
            }
        }
    })
}

/// The pinned groups of one namespace, for [`group::Pages`]. The table must know them; see `GroupClient::catalog_for`.
pub fn in_namespace(slots: &SlotTable, span: Span, indexes: &BTreeMap<GroupId, u64>) -> Vec<(GroupId, u64)> {
    let groups = slots.groups(span).into_iter();
    groups
        .filter_map(|group| Some((group, *indexes.get(&group)?)))
        .collect()
}

/// The feature columns for `rows`, each row as of its timestamp in `times`. The caller holds the memory.
pub fn read<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    plan: &'a Arc<ServicePlan>,
    indexes: &'a BTreeMap<GroupId, u64>,
    rows: TableRows,
    times: Times,
) -> BoxFuture<'a, Result<Vec<Vec<Value>>, Failure>> {
    Box::pin(async move {
        let count = rows.len();
        let read_times = ReadTimes {
            times,
            cutoff: Cutoff::of(ctx.control.current().version()),
        };
        retention::check(plan, &read_times, 0..count, ctx.clock.now())?;
        // A join keeps its plan for many requests.
        ctx.control.current().check_plan_shared(plan)?;
        let bytes = memory::estimate_table(count, plan.names.len() + rows.names().len());
        caller.reserve(&ctx.memory.requests, READING, bytes)?;
        let mut vectors = Vectors::new(plan, &rows, 0..count)?;
        let pinned = (&**plan, indexes);
        let table = (&rows, &read_times);
        read_stages(ctx, caller, pinned, 0, table, &mut vectors).await?;
        let mut vectors = transform::apply(ctx, caller, plan, &read_times, count, vectors).await?;
        future::clear(plan, &read_times, count, ctx.clock.now(), &mut vectors);
        Ok(vectors.columns)
    })
}

/// A plan with the log index at which each group is read.
type PinnedPlan<'a> = (&'a ServicePlan, &'a BTreeMap<GroupId, u64>);

/// Reads the stages from `first` on into `vectors`, whose stored features must have a value for each row.
pub(crate) async fn read_stages(
    ctx: &Context,
    caller: &Caller,
    (plan, indexes): PinnedPlan<'_>,
    first: usize,
    (rows, read_times): (&TableRows, &ReadTimes),
    vectors: &mut Vectors,
) -> Result<(), Failure> {
    let mut stage = first;
    while stage < plan.stages() {
        let catalog = ctx.groups.catalog_for(caller, indexes).await?;
        let mut destinations = Vec::new();
        let mut queries = Vec::new();
        for reads in lookup::split_stage(plan, stage, rows, &*vectors, read_times, &catalog.slots)? {
            let Some(index) = catalog.slots.position(indexes, reads.group) else {
                return Err(Failure::invalid(
                    "snapshot",
                    format!("it has no log index for {}", reads.group),
                ));
            };
            destinations.push(reads.destinations);
            queries.push((reads.group, Bounds::through(index), Query::Vectors(reads.reads)));
        }
        let replies = group::run_queries(ctx, caller, queries).await;
        let Some(replies) = ctx.groups.unless_moved(caller, &catalog.slots, replies).await? else {
            continue;
        };
        stage += 1;
        for (destinations, (reply, _)) in destinations.into_iter().zip(replies) {
            let Reply::Vectors(values) = reply else {
                return Err(Failure::internal(
                    "joining features",
                    "unexpected reply type from a group",
                ));
            };
            vectors.fill(destinations, values);
        }
    }
    Ok(())
}
