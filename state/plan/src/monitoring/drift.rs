//! Handles drift monitoring commands: monitors, counter flushes and reports.
//!
//! Invariants: flushes are idempotent; there is at most one alert per window and version; windows with unscored rows are in the
//! open window index; storage per deployment is bounded, and the oldest data is evicted first.

mod labels;
mod prediction_log;
mod predictions;

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use covey_state::id::Timestamp;
use covey_state::jobs::pipeline::Pipeline;
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{
    PREDICTIONS_MAX, check_limit, check_object_name, check_text, ensure, invalid,
};
use covey_state::machine::version::{ClusterFeature, ClusterVersion};
use covey_state::monitoring::monitor::{
    Alert, DriftReport, DriftSummary, DriftWindow, FlushMark, FlushSource, LoggedPrediction, Monitor,
    STATISTICS, WINDOW_SEGMENTS_MAX, WindowCounts, WindowDetails, check_window,
};
use covey_state::monitoring::prediction_log::ServedBatch;
use covey_state::record::Record;
use covey_state::registry::VersionId;
use covey_state::serving::deployment::DeploymentRecord;

use crate::draft::{Draft, PlanError, PlanResult};

pub use covey_state::monitoring::monitor::RETAINED_WINDOWS_MAX;

pub use self::labels::{EARLY_LABELS_MAX, RETAINED_OUTCOMES_MAX};
pub(crate) use self::labels::{record_labels, submit_labels};
pub(crate) use self::prediction_log::{append as append_to_log, change_log};
pub use self::predictions::RETAINED_PREDICTIONS_MAX;

/// Maximum number of windows per flush.
pub const WINDOWS_MAX: usize = 1_000;
/// Maximum number of windows of one version that have the same start and different lengths.
const WINDOW_LENGTHS_MAX: usize = 100;

/// The deltas of one flush, and the details of each, if it has any.
type Deltas<'a> = (&'a [(VersionId, Timestamp, WindowCounts)], &'a [WindowDetails]);
/// The windows that a flush changes, by start and version.
type Touched<'a> = BTreeMap<(Timestamp, &'a VersionId), DriftWindow>;

/// Declares or changes a monitor.
pub(crate) fn put_monitor(draft: &mut Draft<'_>, monitor: &Monitor) -> PlanResult {
    check_monitor(monitor, draft.version)?;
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

pub(crate) fn remove_monitor(draft: &mut Draft<'_>, name: &str) -> PlanResult {
    let key = Key::Monitor(name.to_owned());
    draft.require::<Monitor>(&key, "monitor", name)?;
    draft.delete(key);
    Ok(CommandOutput::Done)
}

/// Adds a delta of counters, unless this flush or a later one of the node has been counted already.
pub(crate) fn flush(
    draft: &mut Draft<'_>,
    deployment: &str,
    source: FlushSource,
    sequence: u64,
    deltas: Deltas<'_>,
    predictions: &[LoggedPrediction],
    served: Option<&ServedBatch>,
) -> PlanResult {
    check_object_name(draft.version, "deployment", deployment)?;
    check_deltas(deltas)?;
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
    if served.is_some() || !predictions.is_empty() {
        prediction_log::check_not_spread(deployment, &summary)?;
    }
    summary.flushes += 1;
    put_windows(draft, deployment, &mut summary, deltas)?;
    predictions::put(draft, deployment, &mut summary, predictions)?;
    if let Some(served) = served {
        prediction_log::put(draft, deployment, &mut summary, served)?;
    }
    draft.put(Key::DriftSummary(deployment.to_owned()), summary);
    draft.put(key, mark);
    Ok(CommandOutput::Number(sequence))
}

/// Reads a deployment's drift record counts.
fn read_summary(draft: &Draft<'_>, deployment: &str) -> Result<DriftSummary, PlanError> {
    let summary = draft.get(&Key::DriftSummary(deployment.to_owned()))?;
    Ok(summary.unwrap_or(DriftSummary {
        newest: Timestamp::MIN,
        ..DriftSummary::default()
    }))
}

fn put_windows(
    draft: &mut Draft<'_>,
    deployment: &str,
    summary: &mut DriftSummary,
    (deltas, details): Deltas<'_>,
) -> Result<(), PlanError> {
    let mut windows = Touched::new();
    for (position, (version, start, delta)) in deltas.iter().enumerate() {
        let details = details.get(position);
        let length = details.map(|details| details.window_micros);
        let (start, existing) = find_window(draft, deployment, *start, version, length, &windows)?;
        summary.windows += u64::from(existing.is_none());
        summary.newest = summary.newest.max(start);
        let mut window = existing.unwrap_or_default();
        window.counts.merge(delta);
        if draft.version.supports(ClusterFeature::DriftDetails) {
            window.counts.trim_names();
        }
        if let Some(details) = details {
            window.details.get_or_insert_default().merge(details);
        }
        windows.insert((start, version), window);
    }
    evict_windows(draft, deployment, summary, &windows)?;
    for ((start, version), window) in windows {
        put_window(draft, deployment, start, version, window);
    }
    Ok(())
}

/// The start under which a delta is stored, and the window there. After a monitor's window length has changed, a window of another
/// length can have the same start. The next microsecond is used then, so that their rows never mix.
fn find_window<'a>(
    draft: &Draft<'_>,
    deployment: &str,
    mut start: Timestamp,
    version: &'a VersionId,
    length: Option<i64>,
    touched: &Touched<'a>,
) -> Result<(Timestamp, Option<DriftWindow>), PlanError> {
    let mut lengths = 0;
    loop {
        lengths += 1;
        check_limit(lengths, WINDOW_LENGTHS_MAX, "window lengths with the same start")?;
        let key = Key::DriftWindow(deployment.to_owned(), start, version.clone());
        let window = match touched.get(&(start, version)) {
            Some(window) => Some(window.clone()),
            None => draft.get::<DriftWindow>(&key)?,
        };
        let stored = window.as_ref().and_then(DriftWindow::window_micros);
        if stored.is_none() || length.is_none() || stored == length {
            return Ok((start, window));
        }
        start = start.plus_micros(1);
    }
}

/// Stores a window, and marks it as open if it has unscored rows.
fn put_window(
    draft: &mut Draft<'_>,
    deployment: &str,
    start: Timestamp,
    version: &VersionId,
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
    summary: &mut DriftSummary,
    touched: &Touched<'_>,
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
        delete_segment_reports(draft, deployment, start, &version, &[])?;
        let deployment = || deployment.to_owned();
        draft.delete(Key::DriftWindow(deployment(), start, version.clone()));
        draft.delete(Key::DriftOpen(deployment(), start, version.clone()));
        draft.delete(Key::DriftReport(deployment(), start, version.clone()));
        draft.delete(Key::Alert(deployment(), start, version));
    }
    Ok(())
}

/// Deletes the reports of the segments in a window's stored report, except those that are also in `kept`.
fn delete_segment_reports(
    draft: &mut Draft<'_>,
    deployment: &str,
    start: Timestamp,
    version: &VersionId,
    kept: &[(String, DriftReport)],
) -> Result<(), PlanError> {
    let key = Key::DriftReport(deployment.to_owned(), start, version.clone());
    let stored = draft.get::<DriftReport>(&key)?;
    for (segment, _) in stored.iter().flat_map(DriftReport::segments) {
        if kept.iter().all(|(name, _)| name != segment) {
            let key = Key::DriftSegment(deployment.to_owned(), segment.clone(), start, version.clone());
            draft.delete(key);
        }
    }
    Ok(())
}

/// Stores a report. The scores of its segments are stored separately, so that listing reports does not read them.
fn put_report(
    draft: &mut Draft<'_>,
    deployment: &str,
    start: Timestamp,
    version: &VersionId,
    mut report: DriftReport,
) -> Result<(), PlanError> {
    delete_segment_reports(draft, deployment, start, version, report.segments())?;
    report.scored_at = draft.now;
    for (segment, part) in report
        .details
        .iter_mut()
        .flat_map(|details| &mut details.segments)
    {
        part.scored_at = draft.now;
        let key = Key::DriftSegment(deployment.to_owned(), segment.clone(), start, version.clone());
        draft.put(key, part.clone());
        part.scores.clear();
    }
    draft.put(
        Key::DriftReport(deployment.to_owned(), start, version.clone()),
        report,
    );
    Ok(())
}

/// Stores a window's report, and its alert if there is none yet. A preliminary report leaves the window open. Since cluster
/// version 2, a final report without an alert deletes any earlier alert.
pub(crate) fn report(
    draft: &mut Draft<'_>,
    deployment: &str,
    start: Timestamp,
    version: &VersionId,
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
    check_limit(
        report.segments().len(),
        WINDOW_SEGMENTS_MAX,
        "segments of a window",
    )?;
    for (segment, part) in report.segments() {
        check_text("report.segments", segment)?;
        check_scores(part)?;
    }
    if !report.is_preliminary() {
        window.scored_rows = report.rows;
        put_window(draft, deployment, start, version, window);
    }
    put_report(draft, deployment, start, version, report.clone())?;
    put_alert(draft, deployment, start, version, report, alert)?;
    Ok(CommandOutput::Done)
}

fn put_alert(
    draft: &mut Draft<'_>,
    deployment: &str,
    start: Timestamp,
    version: &VersionId,
    report: &DriftReport,
    alert: Option<&Alert>,
) -> Result<(), PlanError> {
    let key = Key::Alert(deployment.to_owned(), start, version.clone());
    let existing = draft.get::<Alert>(&key)?;
    let Some(alert) = alert else {
        let is_refuted = existing.is_some() && !report.is_preliminary();
        if is_refuted && draft.version.supports(ClusterFeature::PreliminaryReports) {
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
    match existing {
        None => {
            let at = draft.now;
            draft.put(key, Alert { at, ..alert.clone() });
        }
        // Late rows reopen a window, which can then start the run that it had skipped.
        Some(mut existing) if existing.run().is_none() && alert.run().is_some() => {
            existing.action.clone_from(&alert.action);
            draft.put(key, existing);
        }
        Some(_) => {}
    }
    Ok(())
}

fn check_monitor(monitor: &Monitor, version: ClusterVersion) -> Result<(), Rejection> {
    check_object_name(version, "name", &monitor.name)?;
    check_window("window_micros", monitor.window_micros)?;
    monitor
        .quality
        .iter()
        .try_for_each(prediction_log::check_quality)?;
    monitor.check_comparison()
}

fn check_deltas((deltas, details): Deltas<'_>) -> Result<(), Rejection> {
    check_limit(deltas.len(), WINDOWS_MAX, "windows of one flush")?;
    ensure(
        details.is_empty() || details.len() == deltas.len(),
        "details",
        || format!("there are {} for {} windows", details.len(), deltas.len()),
    )?;
    details
        .iter()
        .try_for_each(|details| check_window("details.window_micros", details.window_micros))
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
