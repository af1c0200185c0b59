//! Reads of views that are incomplete after a recovery; see [`covey_state::catalog::completeness`].
//!
//! For example, group 2 has just been recovered from a backup of 09:00, and `by_card` has not received its later events again. A local read
//! of a card in that group is served with the view's name and a staleness that counts from 09:00. A linearizable or bounded read waits
//! for the view, and so does everything that stores its result, such as a training set. Cards in other groups are read as usual.
//!
//! Invariant: a read is checked against the catalog of the history in which it ended. Every node knows of a recovery before the group
//! serves reads again, so a read that has waited for the group is checked too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::access::project::local_name;
use covey_state::catalog::InstalledView;
use covey_state::machine::validation::wrong_state;
use covey_state::topology::Cluster;
use covey_state::topology::recovery::StreamRecovery;
use covey_state::{GroupId, Timestamp};
use tokio::time::Instant;

use crate::consistency::{Freshness, ReadPoints};
use crate::lookup::{self, Vectors};

/// How long before its deadline a read stops waiting at most, so that its error reaches the client.
const REPLY_TIME_MAX: Duration = Duration::from_secs(1);

/// The incomplete views that a read has touched.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    /// For each view, the time before which it has all events.
    since: BTreeMap<String, Timestamp>,
    /// The groups in which they are incomplete.
    groups: BTreeSet<GroupId>,
    /// Whether one of these groups still had to repeat erasures when the read began.
    may_hold_erased: bool,
}

impl Gaps {
    /// Those of a read of all entities of these views.
    pub(crate) fn of_views(catalog: &ControlState, views: &[&str]) -> Self {
        let mut gaps = Self::default();
        for view in views {
            for (group, since) in catalog.incomplete_views().get(*view).into_iter().flatten() {
                gaps.add(catalog, view, *group, *since);
            }
        }
        gaps
    }

    /// Those of the read that has filled `vectors`.
    pub(crate) fn of_rows(
        catalog: &ControlState,
        plan: &ServicePlan,
        rows: &TableRows,
        vectors: &Vectors,
    ) -> Result<Self, Failure> {
        let mut gaps = Self::default();
        let incomplete = catalog.incomplete_views();
        if incomplete.is_empty() {
            return Ok(gaps);
        }
        for read in &plan.views {
            let name = &read.view.definition.name;
            let Some(groups) = incomplete.get(name) else {
                continue;
            };
            let touched: BTreeSet<GroupId> = lookup::groups_read(plan, read, rows, vectors, &catalog.slots)?;
            for (group, since) in touched.iter().filter_map(|group| groups.get_key_value(group)) {
                gaps.add(catalog, name, *group, *since);
            }
        }
        Ok(gaps)
    }

    /// Whether a read with this consistency can be served. If it can, its read point reports the gaps. If not, this waits until they are
    /// closed, and the caller repeats the read.
    pub(crate) async fn admit(
        self,
        ctx: &Context,
        caller: &Caller,
        freshness: &Freshness,
        read_point: &mut ReadPoints,
    ) -> Result<bool, Failure> {
        let Some(first) = self.since.keys().next() else {
            return Ok(true);
        };
        if freshness.is_strict() {
            let views: Vec<&str> = self.since.keys().map(String::as_str).collect();
            // Boxed, so that the future of a read is small.
            Box::pin(wait(ctx, caller, &views)).await?;
            return Ok(false);
        }
        if self.may_hold_erased {
            let is_repaired =
                |catalog: &ControlState| !self.groups.iter().any(|it| may_hold_erased(catalog, *it));
            return match Box::pin(ctx.control.wait_for(is_repaired, end_of_wait(caller))).await {
                Ok(_) => Ok(false),
                Err(Failure::DeadlineExceeded { .. }) => Err(unrepaired(first)),
                Err(failure) => Err(failure),
            };
        }
        self.report(ctx, caller, read_point);
        Ok(true)
    }

    /// Adds the views and the time since their loss to a read point, and to the response headers.
    pub(crate) fn report(&self, ctx: &Context, caller: &Caller, read_point: &mut ReadPoints) {
        for (view, since) in &self.since {
            let is_known = since.micros() > 0;
            let staleness = if is_known { elapsed(ctx, *since) } else { Duration::MAX };
            read_point.staleness = read_point.staleness.max(staleness);
            read_point.incomplete_views.insert(local_name(view).to_owned());
            caller.record_staleness(staleness);
            caller.record_incomplete_view(local_name(view));
        }
    }

    fn add(&mut self, catalog: &ControlState, view: &str, group: GroupId, since: Timestamp) {
        let earliest = self.since.entry(view.to_owned()).or_insert(since);
        *earliest = since.min(*earliest);
        self.groups.insert(group);
        self.may_hold_erased |= may_hold_erased(catalog, group);
    }
}

/// Whether a recovered group may have events that the cluster has erased, because its repair has not ended.
fn may_hold_erased(catalog: &ControlState, group: GroupId) -> bool {
    let cluster = catalog.cluster.as_ref();
    catalog.has_suppressions && cluster.is_some_and(|it| it.recoveries.repairs.contains_key(&group))
}

fn end_of_wait(caller: &Caller) -> Instant {
    caller.deadline - REPLY_TIME_MAX.min(caller.remaining() / 2)
}

/// The stored names of the views that a plan reads.
pub fn views_of(plan: &ServicePlan) -> Vec<&str> {
    let names = plan.views.iter().map(|read| read.view.definition.name.as_str());
    names.collect()
}

/// Waits until these views are complete in all groups. Shortly before the caller's deadline, fails with an error that names one.
pub async fn wait(ctx: &Context, caller: &Caller, views: &[&str]) -> Result<(), Failure> {
    let first_incomplete = |catalog: &ControlState| {
        let incomplete = catalog.incomplete_views();
        views.iter().find(|view| incomplete.contains_key(**view))
    };
    let is_complete = |catalog: &ControlState| first_incomplete(catalog).is_none();
    let Err(failure) = ctx.control.wait_for(is_complete, end_of_wait(caller)).await else {
        return Ok(());
    };
    match first_incomplete(&ctx.control.current()) {
        Some(view) => Err(unavailable(view)),
        None if matches!(failure, Failure::DeadlineExceeded { .. }) => Ok(()),
        None => Err(failure),
    }
}

/// The result of `pin`, which determines log indexes, at a time when these views are complete.
pub async fn when_complete<T, F: Future<Output = Result<T, Failure>>>(
    ctx: &Context,
    caller: &Caller,
    views: &[&str],
    pin: impl Fn() -> F,
) -> Result<T, Failure> {
    loop {
        let before = ctx.control.current();
        wait(ctx, caller, views).await?;
        let pinned = pin().await?;
        if is_current(ctx, &before) {
            return Ok(pinned);
        }
    }
}

/// Rejects a read at log indexes from the time `pinned_at`, if a recovery has made one of its views incomplete since. The events that
/// the view receives again have later indexes.
pub fn check_since(ctx: &Context, views: &[&str], pinned_at: Timestamp) -> Result<(), Failure> {
    let catalog = ctx.control.current();
    for view in views {
        let recovered_at = recovery_of(&catalog, view).and_then(|it| it.recovered_at);
        if recovered_at.is_some_and(|at| at >= pinned_at) || catalog.incomplete_views().contains_key(*view) {
            let state = "incomplete in this snapshot, because a group was recovered after it was taken";
            let hint = "start again when `covey status` lists no incomplete view";
            return Err(wrong_state("feature view", view, state, hint).into());
        }
    }
    Ok(())
}

/// Rejects the result of a read that has touched an incomplete view.
pub fn require_complete(read_point: &ReadPoints) -> Result<(), Failure> {
    read_point
        .incomplete_views
        .first()
        .map_or(Ok(()), |view| Err(unavailable(view)))
}

/// Whether a node that has just started may not know of a recovery, which this read of a view must not miss.
pub(crate) fn needs_catalog(ctx: &Context, freshness: &Freshness, view: &InstalledView) -> bool {
    freshness.is_strict()
        && (view.is_derived() || view.definition.stores_stream())
        && !ctx.control.is_caught_up()
}

/// Whether no recovery has begun since this copy of the catalog.
pub(crate) fn is_current(ctx: &Context, catalog: &ControlState) -> bool {
    ctx.control.history() == catalog.cluster.as_ref().map(Cluster::history)
}

/// A stricter bound for a bounded read, if a replica within its own bound may lack the events that these views have received again.
pub(crate) fn tightened<'a>(
    ctx: &Context,
    catalog: &ControlState,
    freshness: &Freshness,
    views: impl Iterator<Item = &'a str>,
) -> Option<Freshness> {
    let Freshness::Bounded(bound) = freshness else {
        return None;
    };
    let recoveries = views.filter_map(|view| recovery_of(catalog, view));
    let results = recoveries
        .filter(|it| it.recovered_at.is_some())
        .filter_map(|it| it.result);
    let age = elapsed(ctx, results.map(|it| it.at).max()?);
    (age < *bound).then_some(Freshness::Bounded(age))
}

/// The recovery of the stream that a view stores, or is derived from.
fn recovery_of<'a>(catalog: &'a ControlState, view: &str) -> Option<&'a StreamRecovery> {
    let streams = &catalog.cluster.as_ref()?.recoveries.streams;
    if streams.is_empty() {
        return None;
    }
    let stream = catalog.views.get(view)?.definition.stream.as_ref()?;
    streams.get(&catalog.views.get(stream)?.id)
}

fn unavailable(view: &str) -> Failure {
    let reason = "it is incomplete after a recovery, until its stream has been reconciled with its views; retry when `covey status` \
        no longer lists it, or use an online read with `local` consistency";
    Failure::Unavailable {
        what: format!("view `{view}`"),
        source: Some(reason.into()),
    }
}

fn unrepaired(view: &str) -> Failure {
    let reason = "its recovered group is still repeating erasures; retry when `covey status` lists no recovering group";
    Failure::Unavailable {
        what: format!("view `{view}`"),
        source: Some(reason.into()),
    }
}

fn elapsed(ctx: &Context, since: Timestamp) -> Duration {
    let micros = ctx.clock.now().micros().saturating_sub(since.micros());
    Duration::from_micros(u64::try_from(micros).unwrap_or(0))
}
