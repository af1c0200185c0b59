//! Point-in-time reads at fixed log indexes, for clients that divide one join into many requests.
//!
//! Invariant: the values equal those of a training set with the same plan and log indexes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::read::Cutoff;
use covey_state::{GroupId, Timestamp, Value};

use crate::group::{self, Bounds, Query, READING, Reply};
use crate::lookup::{self, ReadTimes, Times, Vectors};
use crate::{future, retention, transform};

/// A log index of each group that includes every acknowledged write.
pub async fn pin(
    ctx: &Context,
    caller: &Caller,
    groups: BTreeSet<GroupId>,
) -> Result<BTreeMap<GroupId, u64>, Failure> {
    let bounds = Bounds::fresh(Consistency::Linearizable);
    let queries = groups
        .iter()
        .map(|group| (*group, bounds, Query::Point))
        .collect();
    let replies = group::run_queries(ctx, caller, queries).await?;
    Ok(groups
        .into_iter()
        .zip(replies)
        .map(|(group, (_, point))| (group, point.index))
        .collect())
}

/// The feature columns for `rows`, each row as of its timestamp in `times`. The caller holds the memory.
pub async fn read(
    ctx: &Context,
    caller: &Caller,
    (plan, indexes): (&Arc<ServicePlan>, &BTreeMap<GroupId, u64>),
    (rows, times): (TableRows, Vec<Timestamp>),
) -> Result<Vec<Vec<Value>>, Failure> {
    let count = rows.len();
    let read_times = ReadTimes {
        times: Times::Each(times),
        cutoff: Cutoff::of(ctx.control.current().version()),
    };
    retention::check(plan, &read_times, 0..count, ctx.clock.now())?;
    future::check(plan, &read_times, 0..count, ctx.clock.now())?;
    let bytes = memory::estimate_table(count, plan.names.len() + rows.names().len());
    caller.reserve(&ctx.memory.requests, READING, bytes)?;
    let mut vectors = Vectors::new(plan, &rows, 0..count)?;
    let (pinned, table) = ((&**plan, indexes), (&rows, &read_times));
    read_stages(ctx, caller, (pinned, 0), table, &mut vectors).await?;
    let vectors = transform::apply(ctx, caller, (plan, &read_times, count), vectors).await?;
    Ok(vectors.columns)
}

/// A plan with the log index at which each group is read.
type PinnedPlan<'a> = (&'a ServicePlan, &'a BTreeMap<GroupId, u64>);

/// Reads the stages from `first` on into `vectors`, whose stored features must have a value for each row.
pub(crate) async fn read_stages(
    ctx: &Context,
    caller: &Caller,
    ((plan, indexes), first): (PinnedPlan<'_>, usize),
    (rows, read_times): (&TableRows, &ReadTimes),
    vectors: &mut Vectors,
) -> Result<(), Failure> {
    for stage in first..plan.stages() {
        let (mut destinations, mut queries) = (Vec::new(), Vec::new());
        for reads in lookup::split_stage((plan, stage), (rows, &*vectors), read_times)? {
            let Some(index) = indexes.get(&reads.group) else {
                return Err(Failure::invalid(
                    "snapshot",
                    format!("it has no log index for {}", reads.group),
                ));
            };
            destinations.push(reads.destinations);
            queries.push((reads.group, Bounds::through(*index), Query::Vectors(reads.reads)));
        }
        let replies = group::run_queries(ctx, caller, queries).await?;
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
