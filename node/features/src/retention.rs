//! Views with limited retention: checks which times can still be read, and removes expired rows.
//!
//! Invariant: a read as of a time that needs expired rows is rejected instead of returning wrong features.

use std::ops::Range;
use std::time::Duration;

use covey_files::moment_text;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::{Schemas, ServicePlan};
use covey_state::Timestamp;
use covey_state::catalog::InstalledView;
use covey_state::dataset::Spine;
use tokio_util::sync::CancellationToken;

use crate::lookup::Moments;

/// How often the compaction filters are updated with the expired times.
const EXPIRE_EVERY: Duration = Duration::from_secs(600);

/// Rejects timestamps for which a view of the plan no longer has all rows.
pub fn check(
    plan: &ServicePlan,
    moments: &Moments,
    rows: Range<usize>,
    now: Timestamp,
) -> Result<(), Failure> {
    let views = plan.views.iter().map(|plan| &*plan.view);
    let Some((view, since)) = told_since(views, now) else {
        return Ok(());
    };
    match rows.map(|row| moments.at(row)).find(|at| *at < since) {
        Some(at) => Err(gone("as_of", at, &view, since)),
        None => Ok(()),
    }
}

/// Defaults a training set's start to the earliest time for which all views have their rows.
pub fn begin(spine: &mut Spine, schemas: &Schemas, now: Timestamp) {
    if let Spine::View { from, .. } = spine
        && *from <= Timestamp::default()
        && let Some((_, since)) = told_since(schemas.values().map(|view| &**view), now)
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
    match (spine, told_since(views, now)) {
        (Spine::View { from, .. }, Some((view, since))) if *from < since => {
            Err(gone("spine.view.from", *from, &view, since))
        }
        _ => Ok(()),
    }
}

/// The earliest time for which all views have their rows, with the name of the view that determines it.
fn told_since<'a>(
    views: impl Iterator<Item = &'a InstalledView>,
    now: Timestamp,
) -> Option<(String, Timestamp)> {
    let since = views.filter_map(|view| Some((view.told_since(now)?, &view.definition.name)));
    since.max().map(|(since, view)| (view.clone(), since))
}

fn gone(field: &str, at: Timestamp, view: &str, since: Timestamp) -> Failure {
    let reason = format!(
        "view `{view}` has limited retention: its features can be read as of {} or later, not as of {}",
        moment_text(since.micros()),
        moment_text(at.micros())
    );
    Failure::invalid(field, reason)
}

/// Lets the groups on this node remove expired rows, until `stop` is cancelled.
pub async fn run(ctx: Context, stop: CancellationToken) {
    let mut tick = tokio::time::interval(EXPIRE_EVERY);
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
        match tokio::task::spawn_blocking(move || statedb.let_expire()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "cannot delete expired rows yet"),
            Err(error) => tracing::error!(%error, "cannot delete expired rows yet"),
        }
    }
}
