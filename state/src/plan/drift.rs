//! Handles drift monitoring commands: monitors, counter flushes and reports.
//!
//! Invariants: flushes are idempotent; there is at most one alert per window and version; windows with unscored rows are in the
//! open window index; storage per deployment is bounded, and the oldest data is evicted first.

mod labels;
mod prediction_log;
mod predictions;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::ControlFlow;

use crate::deployment::DeploymentRecord;
use crate::id::Timestamp;
use crate::key::Key;
use crate::monitor::{
    Alert, DriftBook, DriftReport, DriftWindow, FlushMark, FlushSource, LoggedPrediction, Monitor,
    STATISTICS, WindowCounts,
};
use crate::output::CommandOutput;
use crate::pipeline::Pipeline;
use crate::plan::draft::{Draft, PlanError, PlanResult};
use crate::plan::field::{check_limit, check_name, check_text, ensure, invalid};
use crate::prediction_log::ServedBatch;
use crate::record::Record;
use crate::registry::VersionId;
use crate::rejection::Rejection;
use crate::version::ClusterVersion;
use crate::window::{MINUTE, WINDOW_MICROS_MAX, format_time_span};

pub(super) use self::labels::record_labels;
pub use self::labels::{EARLY_LABELS_MAX, LABELS_MAX, RETAINED_OUTCOMES_MAX};
pub use self::prediction_log::FLUSH_DAYS_MAX;
pub(super) use self::prediction_log::check_retention;
pub use self::predictions::RETAINED_PREDICTIONS_MAX;

/// Maximum number of windows per flush.
pub const WINDOWS_MAX: usize = 1_000;
/// Maximum number of logged predictions per flush.
pub const PREDICTIONS_MAX: usize = 10_000;
/// Maximum number of windows retained per deployment.
pub const RETAINED_WINDOWS_MAX: u64 = 10_000;
/// Maximum number of features that a monitor watches by name.
const WATCHED_MAX: usize = 1_000;

/// Declares or changes a monitor.
pub(super) fn put_monitor(draft: &mut Draft<'_>, monitor: &Monitor) -> PlanResult {
    check_monitor(monitor)?;
    let deployment = &monitor.deployment;
    draft.require::<DeploymentRecord>(&Key::Deployment(deployment.clone()), "deployment", deployment)?;
    if let Some(pipeline) = &monitor.pipeline {
        draft.require::<Pipeline>(&Key::Pipeline(pipeline.clone()), "pipeline", pipeline)?;
    }
    let key = Key::Monitor(monitor.name.clone());
    if draft.get::<Monitor>(&key)?.as_ref() != Some(monitor) {
        draft.put(key, monitor.clone());
    }
    Ok(CommandOutput::Done)
}

/// Removes a monitor.
pub(super) fn remove_monitor(draft: &mut Draft<'_>, name: &str) -> PlanResult {
    let key = Key::Monitor(name.to_owned());
    draft.require::<Monitor>(&key, "monitor", name)?;
    draft.delete(key);
    Ok(CommandOutput::Done)
}

/// Adds a delta of counters, unless this flush or a later one of the node has been counted already.
pub(super) fn flush(
    draft: &mut Draft<'_>,
    deployment: &str,
    (source, sequence): (FlushSource, u64),
    deltas: &[(VersionId, Timestamp, WindowCounts)],
    (predictions, served): (&[LoggedPrediction], Option<&ServedBatch>),
) -> PlanResult {
    check_name("deployment", deployment)?;
    check_limit(deltas.len(), WINDOWS_MAX, "windows of one flush")?;
    check_limit(predictions.len(), PREDICTIONS_MAX, "predictions of one flush")?;
    ensure(predictions.is_empty() || served.is_none(), "predictions", || {
        "they come with what they were made of, or without it".to_owned()
    })?;
    let key = Key::DriftFlush(deployment.to_owned(), source.node);
    let mark = FlushMark {
        incarnation: source.incarnation,
        sequence,
    };
    if let Some(last) = draft.get::<FlushMark>(&key)?.filter(|last| mark <= *last) {
        return Ok(CommandOutput::Number(last.sequence));
    }
    let mut summary = read_summary(draft, deployment)?;
    summary.flushes += 1;
    put_windows(draft, deployment, &mut summary, deltas)?;
    predictions::put(draft, deployment, &mut summary, predictions)?;
    if let Some(served) = served {
        prediction_log::put(draft, deployment, &mut summary, served)?;
    }
    draft.put(Key::DriftBook(deployment.to_owned()), summary);
    draft.put(key, mark);
    Ok(CommandOutput::Number(sequence))
}

/// Reads a deployment's drift record counts.
fn read_summary(draft: &Draft<'_>, deployment: &str) -> Result<DriftBook, PlanError> {
    let summary = draft.get(&Key::DriftBook(deployment.to_owned()))?;
    Ok(summary.unwrap_or(DriftBook {
        newest: Timestamp::MIN,
        ..DriftBook::default()
    }))
}

fn put_windows(
    draft: &mut Draft<'_>,
    deployment: &str,
    summary: &mut DriftBook,
    deltas: &[(VersionId, Timestamp, WindowCounts)],
) -> Result<(), PlanError> {
    let mut windows: BTreeMap<(Timestamp, &VersionId), DriftWindow> = BTreeMap::new();
    for (version, start, delta) in deltas {
        let window = match windows.entry((*start, version)) {
            Entry::Occupied(existing) => existing.into_mut(),
            Entry::Vacant(entry) => {
                let key = Key::DriftWindow(deployment.to_owned(), *start, version.clone());
                let existing = draft.get::<DriftWindow>(&key)?;
                summary.windows += u64::from(existing.is_none());
                summary.newest = summary.newest.max(*start);
                entry.insert(existing.unwrap_or_default())
            }
        };
        window.counts.merge(delta);
    }
    evict_windows(draft, deployment, summary, &windows)?;
    for ((start, version), window) in windows {
        put_window(draft, (deployment, start, version), window);
    }
    Ok(())
}

/// Stores a window, and marks it as open if it has unscored rows.
fn put_window(
    draft: &mut Draft<'_>,
    (deployment, start, version): (&str, Timestamp, &VersionId),
    window: DriftWindow,
) {
    let open = Key::DriftOpen(deployment.to_owned(), start, version.clone());
    if window.scored_rows == window.counts.rows {
        draft.delete(open);
    } else {
        draft.put(open, Record::Marker);
    }
    draft.put(
        Key::DriftWindow(deployment.to_owned(), start, version.clone()),
        window,
    );
}

/// Deletes the oldest windows beyond the limit, with their reports and alerts, but none of those in `touched`.
fn evict_windows(
    draft: &mut Draft<'_>,
    deployment: &str,
    summary: &mut DriftBook,
    touched: &BTreeMap<(Timestamp, &VersionId), DriftWindow>,
) -> Result<(), PlanError> {
    let surplus = summary.windows.saturating_sub(RETAINED_WINDOWS_MAX);
    let mut oldest = Vec::new();
    if surplus > 0 {
        let from = Key::DriftWindow(deployment.to_owned(), Timestamp::MIN, VersionId::default());
        draft.scan(&from, &mut |key, _| {
            let Key::DriftWindow(owner, start, version) = key else {
                return ControlFlow::Break(());
            };
            if owner != deployment || oldest.len() as u64 == surplus {
                return ControlFlow::Break(());
            }
            if !touched.contains_key(&(start, &version)) {
                oldest.push((start, version));
            }
            ControlFlow::Continue(())
        })?;
    }
    summary.windows -= oldest.len() as u64;
    for (start, version) in oldest {
        let deployment = || deployment.to_owned();
        draft.delete(Key::DriftWindow(deployment(), start, version.clone()));
        draft.delete(Key::DriftOpen(deployment(), start, version.clone()));
        draft.delete(Key::DriftReport(deployment(), start, version.clone()));
        draft.delete(Key::Alert(deployment(), start, version));
    }
    Ok(())
}

/// Stores a window's report, and its alert if there is none yet. A preliminary report leaves the window open. Since cluster
/// version 2, a final report without an alert deletes any earlier alert.
pub(super) fn report(
    draft: &mut Draft<'_>,
    deployment: &str,
    (start, version): (Timestamp, &VersionId),
    report: &DriftReport,
    alert: Option<&Alert>,
) -> PlanResult {
    let key = Key::DriftWindow(deployment.to_owned(), start, version.clone());
    let name = format!("{deployment}/{version}/{}us", start.micros());
    let mut window: DriftWindow = draft.require(&key, "drift window", &name)?;
    ensure(report.rows <= window.counts.rows, "report.rows", || {
        format!(
            "{} rows are scored, the window has {}",
            report.rows, window.counts.rows
        )
    })?;
    check_scores(report)?;
    if !report.is_preliminary() {
        window.scored_rows = report.rows;
        put_window(draft, (deployment, start, version), window);
    }
    let now = draft.now;
    draft.put(
        Key::DriftReport(deployment.to_owned(), start, version.clone()),
        DriftReport {
            scored_at: now,
            ..report.clone()
        },
    );
    put_alert(draft, (deployment, start, version), report, alert)?;
    Ok(CommandOutput::Done)
}

fn put_alert(
    draft: &mut Draft<'_>,
    (deployment, start, version): (&str, Timestamp, &VersionId),
    report: &DriftReport,
    alert: Option<&Alert>,
) -> Result<(), PlanError> {
    let key = Key::Alert(deployment.to_owned(), start, version.clone());
    let existing = draft.get::<Alert>(&key)?;
    let Some(alert) = alert else {
        let is_refuted = existing.is_some() && !report.is_preliminary();
        if is_refuted && draft.version >= ClusterVersion::V2 {
            draft.delete(key);
        }
        return Ok(());
    };
    ensure(!report.is_preliminary(), "alert", || {
        "the window is not over yet".to_owned()
    })?;
    ensure(
        (alert.window, &alert.version) == (start, version),
        "alert",
        || {
            format!(
                "it is about version {} and window {}us",
                alert.version,
                alert.window.micros()
            )
        },
    )?;
    if existing.is_none() {
        let at = draft.now;
        draft.put(key, Alert { at, ..alert.clone() });
    }
    Ok(())
}

fn check_window(field: &str, micros: i64) -> Result<(), Rejection> {
    ensure((MINUTE..=WINDOW_MICROS_MAX).contains(&micros), field, || {
        format!(
            "{} is not a window from 1m to {}",
            format_time_span(micros),
            format_time_span(WINDOW_MICROS_MAX)
        )
    })
}

fn check_monitor(monitor: &Monitor) -> Result<(), Rejection> {
    check_name("name", &monitor.name)?;
    check_window("window_micros", monitor.window_micros)?;
    check_limit(monitor.watch.len(), WATCHED_MAX, "watched features of a monitor")?;
    monitor
        .watch
        .iter()
        .try_for_each(|feature| check_text("watch", feature))?;
    for statistic in STATISTICS {
        let Some(threshold) = (statistic.threshold)(monitor) else {
            continue;
        };
        ensure(threshold.is_finite() && threshold > 0.0, statistic.field, || {
            format!("{threshold} is not above zero")
        })?;
    }
    let share = monitor.drift_share;
    ensure(share > 0.0 && share <= 1.0, "drift_share", || {
        format!("{share} is not above 0 and at most 1")
    })
}

fn check_scores(report: &DriftReport) -> Result<(), Rejection> {
    for score in &report.scores {
        let mut numbers = STATISTICS.iter().filter_map(|statistic| (statistic.value)(score));
        if let Some(number) = numbers.find(|number| !number.is_finite()) {
            let reason = format!("feature `{}` has the score {number}", score.feature);
            return Err(invalid("report.scores", reason));
        }
    }
    Ok(())
}
