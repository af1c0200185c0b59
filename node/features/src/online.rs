//! Online reads: feature vectors for many entities, now or as of event times.

use std::sync::Arc;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::catalog::revision::ServiceRef;
use covey_state::registry::SignatureField;
use covey_state::rows::read::Cutoff;
use covey_state::topology::split::SlotTable;
use covey_state::{GroupId, Timestamp};

use crate::completeness::{self, Gaps};
use crate::consistency::{Freshness, ReadPoints};
use crate::group::{self, Bounds, FeatureStatus, Query, Reply, ViewValues};
use crate::lookup::{self, ReadDestination, ReadTimes, Times, Vectors};
use crate::plan;
use crate::{future, retention, snapshot, transform};

/// The maximum number of entities in a request.
pub const READ_ROWS_MAX: usize = 10_000;

/// A read of a feature service.
#[derive(Debug, Clone, PartialEq)]
pub struct OnlineRead<'a> {
    /// The service, or a revision of it.
    pub service: ServiceRef<'a>,
    /// The join keys of the entities and the request features.
    pub rows: &'a TableRows,
    /// One event time for each row, or one for all rows; empty to read the current values.
    pub as_of: Vec<Timestamp>,
    /// The arrival time of each row, which then has its own `as_of`; empty if only rows that were known at `as_of` are read.
    pub arrivals: Vec<Timestamp>,
    pub consistency: Freshness,
    /// The inputs of the model that the features are for. Features that the model does not use are read only if `rows` has the
    /// columns that they need.
    pub model: Option<&'a [SignatureField]>,
}

/// Feature vectors.
#[derive(Debug, Clone, PartialEq)]
pub struct OnlineRows {
    /// The features in service order.
    pub features: TableRows,
    /// For each feature the status of each row.
    pub statuses: Vec<Vec<FeatureStatus>>,
    /// The log positions and the staleness of the data.
    pub read_point: ReadPoints,
    /// The plan by which the vectors were read.
    pub plan: Arc<ServicePlan>,
}

/// Feature vectors without a copy of the feature names.
#[derive(Debug, Clone, PartialEq)]
pub struct OnlineVectors {
    /// The values and statuses, in the order of the plan's names.
    pub vectors: Vectors,
    /// The log positions and the staleness of the data.
    pub read_point: ReadPoints,
    /// The plan by which the vectors were read.
    pub plan: Arc<ServicePlan>,
}

impl OnlineVectors {
    /// Converts the vectors to a table with named columns.
    pub fn into_rows(self) -> OnlineRows {
        OnlineRows {
            features: TableRows::from_plan(Arc::clone(&self.plan), self.vectors.columns),
            statuses: self.vectors.statuses,
            read_point: self.read_point,
            plan: self.plan,
        }
    }
}

/// Reads feature vectors: all groups on this node from one snapshot of its store, each other group from its own consistent view.
pub async fn read(ctx: &Context, caller: &Caller, request: OnlineRead<'_>) -> Result<OnlineRows, Failure> {
    read_vectors(ctx, caller, request)
        .await
        .map(OnlineVectors::into_rows)
}

/// Like [`read`], for callers that need no table.
pub async fn read_vectors(
    ctx: &Context,
    caller: &Caller,
    request: OnlineRead<'_>,
) -> Result<OnlineVectors, Failure> {
    let OnlineRead {
        service,
        rows,
        as_of,
        arrivals,
        consistency,
        model,
    } = request;
    check_size(rows)?;
    let plan = plan(ctx, caller, service, (model, rows)).await?;
    let mut read_times = resolve_read_times(ctx, as_of, rows.len())?;
    if !arrivals.is_empty() {
        let times = (0..rows.len()).map(|row| read_times.at(row));
        read_times.times = Times::Arrivals(times.zip(arrivals).collect());
    }
    if let Some(model) = model {
        if plan.views.iter().any(|read| read.view.kept_since.is_some()) {
            // A model cannot tell incomplete history from a null.
            retention::check(&plan, &read_times, 0..rows.len(), ctx.clock.now())?;
        }
        future::check(&plan, model, &read_times, 0..rows.len(), ctx.clock.now())?;
    }
    execute(ctx, caller, plan, rows, read_times, consistency).await
}

/// Reads feature vectors with a given plan, which need not belong to a declared service.
pub async fn read_planned(
    ctx: &Context,
    caller: &Caller,
    plan: Arc<ServicePlan>,
    (rows, as_of, consistency): (&TableRows, Vec<Timestamp>, Freshness),
) -> Result<OnlineRows, Failure> {
    check_size(rows)?;
    let read_times = resolve_read_times(ctx, as_of, rows.len())?;
    execute(ctx, caller, plan, rows, read_times, consistency)
        .await
        .map(OnlineVectors::into_rows)
}

async fn execute(
    ctx: &Context,
    caller: &Caller,
    plan: Arc<ServicePlan>,
    rows: &TableRows,
    read_times: ReadTimes,
    consistency: Freshness,
) -> Result<OnlineVectors, Failure> {
    let _trace_guard = caller.span("read features", rows.len());
    let now = ctx.clock.now();
    retention::check_online(&plan, &read_times, rows.len(), now)?;
    let is_chained = plan.stages() > 1;
    if is_chained && plan.views.iter().any(|read| read.view.kept_since.is_some()) {
        // A read at a fixed log index does not report incomplete history in its statuses.
        retention::check(&plan, &read_times, 0..rows.len(), now)?;
    }
    let bytes = memory::estimate_table(rows.len(), plan.names.len());
    caller.reserve(&ctx.memory.requests, group::READING, bytes)?;
    if plan
        .views
        .iter()
        .any(|read| completeness::needs_catalog(ctx, &consistency, &read.view))
    {
        ctx.groups.sync_catalog(caller).await?;
    }
    let (vectors, read_point) = loop {
        let mut vectors = Vectors::unfilled(&plan, rows, 0..rows.len())?;
        let catalog = consistency.catalog(ctx, caller).await?;
        let views = plan.views.iter().map(|read| read.view.definition.name.as_str());
        let tightened = completeness::tightened(ctx, &catalog, &consistency, views);
        let planned = (&*plan, tightened.as_ref().unwrap_or(&consistency));
        let table = (rows, &read_times);
        let read = read_first_stage(ctx, caller, planned, table, &catalog.slots, &mut vectors).await;
        let Some(mut read_point) = ctx.groups.unless_moved(caller, &catalog.slots, read).await? else {
            continue;
        };
        if is_chained {
            let pinned = (&*plan, &read_point.positions);
            // Boxed, so that the future of a read without chained lookups is small.
            Box::pin(snapshot::read_stages(ctx, caller, pinned, 1, table, &mut vectors)).await?;
        }
        if !completeness::is_current(ctx, &catalog) {
            continue;
        }
        let gaps = Gaps::of_rows(&catalog, &plan, rows, &vectors)?;
        if gaps.admit(ctx, caller, &consistency, &mut read_point).await? {
            break (vectors, read_point);
        }
    };
    caller.record_staleness(read_point.staleness);
    let mut vectors = transform::apply(ctx, caller, &plan, &read_times, rows.len(), vectors).await?;
    future::clear(&plan, &read_times, rows.len(), now, &mut vectors);
    Ok(OnlineVectors {
        vectors,
        read_point,
        plan,
    })
}

/// Reads the views whose join keys are in the table into `vectors`, which a failure leaves unchanged.
async fn read_first_stage(
    ctx: &Context,
    caller: &Caller,
    planned: (&ServicePlan, &Freshness),
    table: (&TableRows, &ReadTimes),
    slots: &SlotTable,
    vectors: &mut Vectors,
) -> Result<ReadPoints, Failure> {
    if let Some((read_point, results)) = group::direct::read(ctx, caller, planned, table, slots).await? {
        for (view, values) in planned.0.views.iter().zip(results) {
            vectors.set_view(view.first, values);
        }
        return Ok(read_point);
    }
    // Boxed, so that the future of a direct read is small.
    let (read_point, results) = Box::pin(query_first_stage(ctx, caller, planned, table, slots)).await?;
    vectors.fill_all(table.0.len(), results);
    Ok(read_point)
}

/// Sends each group its part of the first stage.
async fn query_first_stage(
    ctx: &Context,
    caller: &Caller,
    (plan, consistency): (&ServicePlan, &Freshness),
    (rows, read_times): (&TableRows, &ReadTimes),
    slots: &SlotTable,
) -> Result<(ReadPoints, Vec<(ReadDestination, ViewValues)>), Failure> {
    let reads = lookup::split_by_group(plan, rows, 0..rows.len(), read_times, slots)?;
    let to_query = |reads: lookup::GroupReads| {
        let with_load = |bounds: Bounds, read: &group::ViewRead| bounds.with_load_of(&read.view, reads.group);
        let bounds = reads
            .reads
            .iter()
            .fold(Bounds::fresh(consistency.for_group(reads.group)), with_load);
        (
            reads.destinations,
            (reads.group, bounds, Query::Vectors(reads.reads)),
        )
    };
    let (destinations, mut queries): (Vec<_>, Vec<_>) = reads.into_iter().map(to_query).unzip();
    if plan.stages() > 1 {
        pin_later_stages(plan, consistency, slots, &mut queries);
    }
    let replies = group::run_queries(ctx, caller, queries).await?;
    let mut read_point = ReadPoints::new(ctx);
    let mut results = Vec::new();
    replies.iter().for_each(|(_, point)| read_point.add(point));
    for (destinations, (reply, _)) in destinations.into_iter().zip(replies) {
        let Reply::Vectors(values) = reply else {
            return Err(Failure::internal(
                "reading features",
                "unexpected reply type from a group",
            ));
        };
        results.extend(destinations.into_iter().zip(values));
    }
    Ok((read_point, results))
}

/// Extends the first stage's queries to every group that a later stage may read, so that one call yields all log positions.
fn pin_later_stages(
    plan: &ServicePlan,
    consistency: &Freshness,
    slots: &SlotTable,
    queries: &mut Vec<(GroupId, Bounds, Query)>,
) {
    for read in plan.views.iter().filter(|read| read.stage > 0) {
        for group in slots.groups(read.view.span) {
            let known = queries.iter().position(|(known, ..)| *known == group);
            let position = known.unwrap_or_else(|| {
                queries.push((group, Bounds::fresh(consistency.for_group(group)), Query::Point));
                queries.len() - 1
            });
            let bounds = &mut queries[position].1;
            *bounds = bounds.with_load_of(&read.view, group).whole(slots, group);
        }
    }
}

fn check_size(rows: &TableRows) -> Result<(), Failure> {
    if rows.len() <= READ_ROWS_MAX {
        return Ok(());
    }
    let reason = format!("{} rows in one request, the limit is {READ_ROWS_MAX}", rows.len());
    Err(Failure::invalid("entities", reason))
}

/// The plan for reading a service. Features that the model does not use are included only if `rows` has the columns that they
/// need.
pub async fn plan(
    ctx: &Context,
    caller: &Caller,
    service: ServiceRef<'_>,
    (model, rows): (Option<&[SignatureField]>, &TableRows),
) -> Result<Arc<ServicePlan>, Failure> {
    let cached = ctx.plans.get(&ctx.control.current(), service);
    let plan = match cached {
        Some(plan) => plan,
        // Boxed, so that the future of a read with a cached plan is small.
        None => Box::pin(plan::resolve(ctx, caller, service)).await?,
    };
    plan.check_available(model.unwrap_or_default())?;
    let pruned = model.and_then(|inputs| plan.without_missing(inputs, rows));
    Ok(pruned.map_or(plan, Arc::new))
}

/// The times as of which the rows are read.
pub fn resolve_read_times(ctx: &Context, as_of: Vec<Timestamp>, rows: usize) -> Result<ReadTimes, Failure> {
    Ok(ReadTimes {
        times: times(as_of, rows, ctx.clock.now())?,
        cutoff: Cutoff::of(ctx.control.current().version()),
    })
}

fn times(as_of: Vec<Timestamp>, rows: usize, now: Timestamp) -> Result<Times, Failure> {
    match as_of.as_slice() {
        [] => Ok(Times::Now(now)),
        [one] => Ok(Times::One(*one)),
        each if each.len() == rows => Ok(Times::Each(as_of)),
        each => {
            let reason = format!(
                "{} times for {rows} rows: give one per row, one for all, or none",
                each.len()
            );
            Err(Failure::invalid("as_of", reason))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_one_per_row_or_one_for_all_or_none() {
        let at = Timestamp::from_micros;
        assert_eq!(times(Vec::new(), 3, at(9)).unwrap(), Times::Now(at(9)));
        assert_eq!(times(vec![at(1)], 3, at(9)).unwrap(), Times::One(at(1)));
        assert_eq!(
            times(vec![at(1), at(2)], 2, at(9)).unwrap(),
            Times::Each(vec![at(1), at(2)])
        );
        assert!(times(vec![at(1), at(2)], 3, at(9)).is_err());
    }
}
