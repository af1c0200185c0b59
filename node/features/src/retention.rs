//! Views with limited retention: checks which times can still be read, and removes expired rows.
//!
//! Invariant: a read as of a time that needs expired rows is rejected instead of returning wrong features.

use std::ops::Range;
use std::time::Duration;

use covey_files::format_timestamp;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::{Schemas, ServicePlan};
use covey_state::Timestamp;
use covey_state::catalog::InstalledView;
use covey_state::dataset::Spine;
use tokio_util::sync::CancellationToken;

use crate::lookup::ReadTimes;

/// How often the compaction filters are updated with the expired times.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(600);

/// Rejects timestamps for which a view of the plan no longer has all rows.
pub fn check(
    plan: &ServicePlan,
    read_times: &ReadTimes,
    rows: Range<usize>,
    now: Timestamp,
) -> Result<(), Failure> {
    let views = plan.views.iter().map(|plan| &*plan.view);
    let Some((view, since)) = earliest_readable(views, now) else {
        return Ok(());
    };
    match rows.map(|row| read_times.at(row)).find(|at| *at < since) {
        Some(at) => Err(expired_error("as_of", at, &view, since)),
        None => Ok(()),
    }
}

/// Defaults a training set's start to the earliest time for which all views have their rows.
pub fn set_default_start(spine: &mut Spine, schemas: &Schemas, now: Timestamp) {
    if let Spine::View { from, .. } = spine
        && *from <= Timestamp::default()
        && let Some((_, since)) = earliest_readable(schemas.values().map(|view| &**view), now)
    {
        *from = since;
    }
}

/// Rejects a training set that begins before the views have all their rows.
pub(crate) fn check_spine<'a>(
    spine: &Spine,
    views: impl Iterator<Item = &'a InstalledView>,
    now: Timestamp,
) -> Result<(), Failure> {
    match (spine, earliest_readable(views, now)) {
        (Spine::View { from, .. }, Some((view, since))) if *from < since => {
            Err(expired_error("spine.view.from", *from, &view, since))
        }
        _ => Ok(()),
    }
}

/// The earliest time for which all views have their rows, with the name of the view that determines it.
fn earliest_readable<'a>(
    views: impl Iterator<Item = &'a InstalledView>,
    now: Timestamp,
) -> Option<(String, Timestamp)> {
    let since = views.filter_map(|view| Some((view.readable_since(now)?, &view.definition.name)));
    since.max().map(|(since, view)| (view.clone(), since))
}

fn expired_error(field: &str, at: Timestamp, view: &str, since: Timestamp) -> Failure {
    let reason = format!(
        "view `{view}` has limited retention: its features can be read as of {} or later, not as of {}",
        format_timestamp(since.micros()),
        format_timestamp(at.micros())
    );
    Failure::invalid(field, reason)
}

/// Lets the groups on this node remove expired rows, until `stop` is cancelled.
pub async fn run(ctx: Context, stop: CancellationToken) {
    let mut tick = tokio::time::interval(EXPIRY_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = tick.tick() => {}
        }
        let catalog = ctx.control.current();
        let mut views = catalog.views.values();
        if !views.any(|view| view.definition.retention_micros.is_some()) {
            continue;
        }
        let statedb = ctx.groups.statedb().clone();
        match tokio::task::spawn_blocking(move || statedb.refresh_retention()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "cannot delete expired rows yet"),
            Err(error) => tracing::error!(%error, "cannot delete expired rows yet"),
        }
    }
}
