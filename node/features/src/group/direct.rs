//! Online reads that the calling thread can complete from local replicas. All groups write into the columns of the result, so there are no
//! queries to build and no replies to merge.
//!
//! Invariant: a direct read returns what [`super::run_queries`] would, or nothing. Retries, failover and storage errors are left to that.

use std::cell::{Cell, OnceCell};
use std::time::Instant;

use covey_cluster::{Consistency, ReadPoint};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::{FeatureSource, ServicePlan};
use covey_state::catalog::load::RetiredState;
use covey_state::topology::split::{ShardState, SlotTable};
use covey_state::{Fault, GroupId, StateReader};

use super::hosted::{INLINE_HOT_BYTES_MAX, INLINE_HOT_ROWS_MAX, INLINE_ROWS_MAX};
use super::{Bounds, READING, ViewRead, ViewValues, usage, vectors};
use crate::consistency::{Freshness, ReadPoints};
use crate::lookup::{self, ReadTimes, Times};

/// The read of one view for all rows, and the group of each of its entities.
type RoutedRead = (ViewRead, Vec<GroupId>);

/// The values of each of the plan's views, from one snapshot; `None` if the groups must be queried instead.
pub(crate) async fn read(
    ctx: &Context,
    caller: &Caller,
    (plan, consistency): (&ServicePlan, &Freshness),
    (rows, read_times): (&TableRows, &ReadTimes),
    slots: &SlotTable,
) -> Result<Option<(ReadPoints, Vec<ViewValues>)>, Failure> {
    let total = rows.len() * plan.views.len();
    let is_small = total <= INLINE_ROWS_MAX;
    let is_hot = matches!(read_times.times, Times::Now(_))
        && !has_windows(plan)
        && total <= INLINE_HOT_ROWS_MAX
        && memory::estimate_table(rows.len(), plan.stored_count()) <= INLINE_HOT_BYTES_MAX;
    // A second attempt would repeat the round trip to the leader.
    let may_call_leader = matches!(consistency, Freshness::Linearizable | Freshness::Bounded(_));
    if total == 0 || plan.stages() > 1 || may_call_leader || !(is_small || is_hot) {
        return Ok(None);
    }
    let mut reads: Vec<RoutedRead> = Vec::with_capacity(plan.views.len());
    let mut groups: Vec<(GroupId, Consistency)> = Vec::new();
    for view in &plan.views {
        let lookback = if is_small { INLINE_ROWS_MAX } else { 1 };
        let Some(read) = lookup::unsplit(view, rows, read_times, lookback) else {
            return Ok(None);
        };
        let owners: Vec<GroupId> = read
            .entities
            .iter()
            .map(|it| slots.group_of_entity(view.view.span, it))
            .collect();
        for group in &owners {
            if let Err(position) = groups.binary_search_by_key(group, |(known, _)| *known) {
                groups.insert(position, (*group, consistency.for_group(*group)));
            }
        }
        reads.push((read, owners));
    }
    if !groups
        .iter()
        .all(|(group, level)| ctx.groups.serves(*group, *level))
    {
        return Ok(None);
    }
    let views = ctx.groups.views(groups, caller.deadline).await?;
    let values = if is_hot {
        let misses = Cell::new(if is_small { usize::MAX } else { INLINE_ROWS_MAX });
        let readers = views
            .values()
            .map(|(view, point)| (view.hot().allowing_misses(&misses), point));
        execute(ctx, caller, &reads, &readers.collect::<Vec<_>>())
    } else {
        let readers = views.values().map(|(view, point)| (view.session(), point));
        execute(ctx, caller, &reads, &readers.collect::<Vec<_>>())
    };
    let mut read_point = ReadPoints::new(ctx);
    views.values().for_each(|(_, point)| read_point.add(point));
    Ok(values.map(|values| (read_point, values)))
}

fn has_windows(plan: &ServicePlan) -> bool {
    let mut sources = plan.views.iter().flat_map(|view| view.sources.iter());
    sources.any(|source| matches!(source, FeatureSource::Aggregate(_)))
}

/// Reads every view from `groups`, which are in ascending order. Usage and memory are charged only on success.
fn execute<R: StateReader>(
    ctx: &Context,
    caller: &Caller,
    reads: &[RoutedRead],
    groups: &[(R, &ReadPoint)],
) -> Option<Vec<ViewValues>> {
    fail::fail_point!("features::read", |_| None);
    let started = Instant::now();
    let attempt = OnceCell::new();
    let reserve = |bytes: u64| {
        let holder: &Caller = attempt.get_or_init(|| caller.attempt());
        holder
            .reserve(&ctx.memory.requests, READING, bytes)
            .map_err(Fault::from)
    };
    let mut results = Vec::with_capacity(reads.len());
    for routed in reads {
        let open = |group: GroupId| {
            let (reader, point) = &groups[groups
                .binary_search_by_key(&group, |(_, point)| point.group)
                .ok()?];
            has_rows(reader, point, routed).ok()?.then_some(reader)
        };
        results.push(vectors::read_across(&routed.0, &routed.1, open, &reserve)?);
    }
    if let Some(attempt) = attempt.get() {
        caller.adopt(attempt);
    }
    let share = started.elapsed() / reads.len() as u32;
    for (position, ((read, _), values)) in reads.iter().zip(&results).enumerate() {
        let account = usage::account(&ctx.metrics, &read.view);
        if reads[..position]
            .iter()
            .all(|(earlier, _)| earlier.view.id != read.view.id)
        {
            account.record_request();
        }
        account.record_time(share);
        account.record_values(values.columns.iter().flatten());
    }
    Some(results)
}

/// Whether a replica has its part of a read: it has applied the view's last bulk load, and has neither cleared the view nor given
/// away one of the entities.
fn has_rows(group: &dyn StateReader, point: &ReadPoint, (read, owners): &RoutedRead) -> Result<bool, Fault> {
    let bounds = Bounds::fresh(Consistency::Local).with_load_of(&read.view, point.group);
    let owns_all = ShardState::read(group)?.is_none_or(|state| {
        let mut entities = read.entities.iter().zip(owners);
        state.children.is_empty()
            || entities.all(|(entity, owner)| *owner != point.group || state.shard.owns(entity))
    });
    Ok(
        owns_all
            && bounds.for_retry(point.index).is_none()
            && RetiredState::is_readable(group, read.view.id)?,
    )
}
