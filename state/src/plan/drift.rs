//! Handles drift monitoring commands: monitors, counter flushes and reports.
//!
//! Invariants: flushes are idempotent; there is at most one alert per window and version; windows with unscored rows are in the
//! open window index; storage per deployment is bounded, and the oldest data is evicted first.

mod labels;
mod predictions;
mod served;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::ControlFlow;

use crate::answer::Answer;
use crate::deployment::DeploymentRecord;
use crate::id::Timestamp;
use crate::key::Key;
use crate::monitor::{
    Alert, DriftBook, DriftReport, DriftWindow, FlushMark, FlushSource, LoggedPrediction, Monitor,
    STATISTICS, WindowCounts,
};
use crate::pipeline::Pipeline;
use crate::plan::draft::{Decided, Draft, Stop};
use crate::plan::field::{check_name, check_text, ensure, invalid, within};
use crate::record::Record;
use crate::registry::VersionId;
use crate::rejection::Rejection;
use crate::served::ServedBatch;
use crate::version::ClusterVersion;
use crate::window::{MINUTE, WINDOW_MICROS_MAX, window_text};

pub(super) use self::labels::record_labels;
pub use self::labels::{EARLY_LABELS_MAX, LABELS_MAX, OUTCOMES_KEPT_MAX};
pub use self::predictions::PREDICTIONS_KEPT_MAX;
pub use self::served::SERVED_DAYS_MAX;
pub(super) use self::served::check_kept;

/// Maximum number of windows per flush.
pub const WINDOWS_MAX: usize = 1_000;
/// Maximum number of logged predictions per flush.
pub const PREDICTIONS_MAX: usize = 10_000;
/// Maximum number of windows retained per deployment.
pub const WINDOWS_KEPT_MAX: u64 = 10_000;
/// Maximum number of features that a monitor watches by name.
const WATCHED_MAX: usize = 1_000;

/// Declares or changes a monitor.
pub(super) fn put_monitor(draft: &mut Draft<'_>, monitor: &Monitor) -> Decided {
    check_monitor(monitor)?;
    let deployment = &monitor.deployment;
    draft.need::<DeploymentRecord>(&Key::Deployment(deployment.clone()), "deployment", deployment)?;
    if let Some(pipeline) = &monitor.pipeline {
        draft.need::<Pipeline>(&Key::Pipeline(pipeline.clone()), "pipeline", pipeline)?;
    }
    let place = Key::Monitor(monitor.name.clone());
    if draft.get::<Monitor>(&place)?.as_ref() != Some(monitor) {
        draft.put(place, monitor.clone());
    }
    Ok(Answer::Done)
}

/// Removes a monitor.
pub(super) fn remove_monitor(draft: &mut Draft<'_>, name: &str) -> Decided {
    let place = Key::Monitor(name.to_owned());
    draft.need::<Monitor>(&place, "monitor", name)?;
    draft.delete(place);
    Ok(Answer::Done)
}

/// Adds a delta of counters, unless this flush or a later one of the node has been counted already.
pub(super) fn flush(
    draft: &mut Draft<'_>,
    deployment: &str,
    (source, sequence): (FlushSource, u64),
    deltas: &[(VersionId, Timestamp, WindowCounts)],
    (predictions, served): (&[LoggedPrediction], Option<&ServedBatch>),
) -> Decided {
    check_name("deployment", deployment)?;
    within(deltas.len(), WINDOWS_MAX, "windows of one flush")?;
    within(predictions.len(), PREDICTIONS_MAX, "predictions of one flush")?;
    ensure(predictions.is_empty() || served.is_none(), "predictions", || {
        "they come with what they were made of, or without it".to_owned()
    })?;
    let place = Key::DriftFlush(deployment.to_owned(), source.node);
    let mark = FlushMark {
        incarnation: source.incarnation,
        sequence,
    };
    if let Some(last) = draft.get::<FlushMark>(&place)?.filter(|last| mark <= *last) {
        return Ok(Answer::Number(last.sequence));
    }
    let mut book = book(draft, deployment)?;
    book.flushes += 1;
    put_windows(draft, deployment, &mut book, deltas)?;
    predictions::put(draft, deployment, &mut book, predictions)?;
    if let Some(served) = served {
        served::put(draft, deployment, &mut book, served)?;
    }
    draft.put(Key::DriftBook(deployment.to_owned()), book);
    draft.put(place, mark);
    Ok(Answer::Number(sequence))
}

/// Reads a deployment's drift record counts.
fn book(draft: &Draft<'_>, deployment: &str) -> Result<DriftBook, Stop> {
    let book = draft.get(&Key::DriftBook(deployment.to_owned()))?;
    Ok(book.unwrap_or(DriftBook {
        newest: Timestamp::MIN,
        ..DriftBook::default()
    }))
}

fn put_windows(
    draft: &mut Draft<'_>,
    deployment: &str,
    book: &mut DriftBook,
    deltas: &[(VersionId, Timestamp, WindowCounts)],
) -> Result<(), Stop> {
    let mut windows: BTreeMap<(Timestamp, &VersionId), DriftWindow> = BTreeMap::new();
    for (version, start, delta) in deltas {
        let window = match windows.entry((*start, version)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let key = Key::DriftWindow(deployment.to_owned(), *start, version.clone());
                let known = draft.get::<DriftWindow>(&key)?;
                book.windows += u64::from(known.is_none());
                book.newest = book.newest.max(*start);
                place.insert(known.unwrap_or_default())
            }
        };
        window.counts.merge(delta);
    }
    forget_windows(draft, deployment, book, &windows)?;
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
fn forget_windows(
    draft: &mut Draft<'_>,
    deployment: &str,
    book: &mut DriftBook,
    touched: &BTreeMap<(Timestamp, &VersionId), DriftWindow>,
) -> Result<(), Stop> {
    let surplus = book.windows.saturating_sub(WINDOWS_KEPT_MAX);
    let mut oldest = Vec::new();
    if surplus > 0 {
        let from = Key::DriftWindow(deployment.to_owned(), Timestamp::MIN, VersionId::default());
        draft.scan(&from, &mut |key, _| {
            let Key::DriftWindow(of, start, version) = key else {
                return ControlFlow::Break(());
            };
            if of != deployment || oldest.len() as u64 == surplus {
                return ControlFlow::Break(());
            }
            if !touched.contains_key(&(start, &version)) {
                oldest.push((start, version));
            }
            ControlFlow::Continue(())
        })?;
    }
    book.windows -= oldest.len() as u64;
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
) -> Decided {
    let place = Key::DriftWindow(deployment.to_owned(), start, version.clone());
    let name = format!("{deployment}/{version}/{}us", start.micros());
    let mut window: DriftWindow = draft.need(&place, "drift window", &name)?;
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
    Ok(Answer::Done)
}

fn put_alert(
    draft: &mut Draft<'_>,
    (deployment, start, version): (&str, Timestamp, &VersionId),
    report: &DriftReport,
    alert: Option<&Alert>,
) -> Result<(), Stop> {
    let place = Key::Alert(deployment.to_owned(), start, version.clone());
    let known = draft.get::<Alert>(&place)?;
    let Some(alert) = alert else {
        let is_refuted = known.is_some() && !report.is_preliminary();
        if is_refuted && draft.version >= ClusterVersion::V2 {
            draft.delete(place);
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
    if known.is_none() {
        let at = draft.now;
        draft.put(place, Alert { at, ..alert.clone() });
    }
    Ok(())
}

fn check_window(field: &str, micros: i64) -> Result<(), Rejection> {
    ensure((MINUTE..=WINDOW_MICROS_MAX).contains(&micros), field, || {
        format!(
            "{} is not a window from 1m to {}",
            window_text(micros),
            window_text(WINDOW_MICROS_MAX)
        )
    })
}

fn check_monitor(monitor: &Monitor) -> Result<(), Rejection> {
    check_name("name", &monitor.name)?;
    check_window("window_micros", monitor.window_micros)?;
    within(monitor.watch.len(), WATCHED_MAX, "watched features of a monitor")?;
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
