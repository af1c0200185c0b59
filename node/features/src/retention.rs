//! Views with limited retention: checks which times can still be read, and removes expired rows.
//!
//! Invariant: a read as of a time that needs expired rows is rejected or says so in its status.

use std::ops::Range;
use std::time::Duration;

use covey_files::format_timestamp;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::{Schemas, ServicePlan, ViewPlan};
use covey_state::Timestamp;
use covey_state::catalog::window::LIFETIME_MICROS;
use covey_state::jobs::dataset::Spine;
use covey_state::time_span::MINUTE;
use futures::future::BoxFuture;

use crate::lookup::ReadTimes;

/// Only a lifetime window puts the earliest complete read after this time: it never has all its rows again.
const NEVER: Timestamp = Timestamp::from_micros(LIFETIME_MICROS / 2);
/// How often the compaction filters are updated with the expired times.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(600);

/// Rejects timestamps for which a feature of the plan no longer has all its rows.
pub fn check(
    plan: &ServicePlan,
    read_times: &ReadTimes,
    rows: Range<usize>,
    now: Timestamp,
) -> Result<(), Failure> {
    check_times(complete_since(plan, now).max(), read_times, rows)
}

/// Like [`check`], but accepts times since a view's last change. Features that it lengthened report their status instead.
pub(crate) fn check_online(
    plan: &ServicePlan,
    read_times: &ReadTimes,
    rows: usize,
    now: Timestamp,
) -> Result<(), Failure> {
    let since = plan.views.iter().filter_map(|read| {
        let view = &read.view;
        let lookback = lookback_micros(read);
        let expired = view
            .definition
            .retention_micros
            .map(|retention| now.plus_micros(lookback - retention));
        let deleted = view.kept_since.map(|since| {
            since
                .plus_micros(lookback)
                .min(view.changed_at)
                .min(now.plus_micros(-MINUTE))
        });
        Some((expired.max(deleted)?, &view.definition.name))
    });
    check_times(since.max(), read_times, 0..rows)
}

fn check_times(
    earliest: Option<(Timestamp, &String)>,
    read_times: &ReadTimes,
    rows: Range<usize>,
) -> Result<(), Failure> {
    let Some((since, view)) = earliest else {
        return Ok(());
    };
    match rows.map(|row| read_times.at(row)).find(|at| *at < since) {
        Some(at) => Err(expired_error("as_of", at, view, since)),
        None => Ok(()),
    }
}

/// Defaults a training set's start to the earliest time for which all views have their rows.
pub fn set_default_start(spine: &mut Spine, plan: &ServicePlan, schemas: &Schemas, now: Timestamp) {
    let declared = schemas.values().filter_map(|view| {
        let lookback = view.definition.lookback_micros()?;
        let retention = view.definition.retention_micros?;
        Some(now.plus_micros(lookback - retention))
    });
    if let Spine::View { from, .. } = spine
        && *from <= Timestamp::default()
        && let Some(since) = declared
            .chain(earliest_example((plan, schemas), now).map(|(since, _)| since))
            .max()
        && since < NEVER
    {
        *from = since;
    }
}

/// Rejects a training set that begins before the views have all their rows.
pub fn check_spine(spine: &Spine, inputs: (&ServicePlan, &Schemas), now: Timestamp) -> Result<(), Failure> {
    match (spine, earliest_example(inputs, now)) {
        (Spine::Grid(grid), Some((since, view))) if grid.from < since => {
            Err(expired_error("spine.from", grid.from, view, since))
        }
        (Spine::View { from, .. }, Some((since, view))) if *from < since => {
            Err(expired_error("spine.view.from", *from, view, since))
        }
        _ => Ok(()),
    }
}

/// The earliest time for which examples and their features are stored, with the view that determines it.
fn earliest_example<'a>(
    (plan, schemas): (&'a ServicePlan, &'a Schemas),
    now: Timestamp,
) -> Option<(Timestamp, &'a String)> {
    let retained = schemas
        .iter()
        .filter_map(|(name, view)| Some((view.retained_since(now)?, name)));
    retained.chain(complete_since(plan, now)).max()
}

/// For each view with limited history, the earliest time as of which all selected features have their rows.
pub(crate) fn complete_since(
    plan: &ServicePlan,
    now: Timestamp,
) -> impl Iterator<Item = (Timestamp, &String)> {
    plan.views.iter().filter_map(move |read| {
        Some((
            read.view.retained_since(now)?.plus_micros(lookback_micros(read)),
            &read.view.definition.name,
        ))
    })
}

fn lookback_micros(read: &ViewPlan) -> i64 {
    read.lookbacks().flatten().max().unwrap_or(0)
}

fn expired_error(field: &str, at: Timestamp, view: &str, since: Timestamp) -> Failure {
    if since >= NEVER {
        let reason = format!(
            "view `{view}` has had limited retention, so its lifetime windows lack rows; shorten them or load a new view"
        );
        return Failure::invalid(field, reason);
    }
    let reason = format!(
        "view `{view}` has limited retention: its features can be read as of {} or later, not as of {}",
        format_timestamp(since.micros()),
        format_timestamp(at.micros())
    );
    Failure::invalid(field, reason)
}

/// Lets the groups on this node remove expired rows.
pub fn run(ctx: Context) -> BoxFuture<'static, ()> {
    let task = ctx.periodic("retention", EXPIRY_INTERVAL);
    task.run(ctx, |ctx| Box::pin(refresh(ctx)))
}

async fn refresh(ctx: &Context) -> Result<(), Failure> {
    let catalog = ctx.control.current();
    if !catalog
        .views
        .values()
        .any(|view| view.definition.retention_micros.is_some())
    {
        return Ok(());
    }
    let statedb = ctx.groups.statedb().clone();
    let refreshed = covey_runtime::blocking::spawn(move || statedb.refresh_retention()).await;
    Ok(refreshed.map_err(|error| Failure::internal("deleting expired rows", error))??)
}
