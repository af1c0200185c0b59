//! Stores the prediction log, with features and labels.
//!
//! Invariants: an id belongs to the first prediction that arrived under it, for as long as that is kept; the predictions of one
//! flush expire together.

use std::collections::BTreeSet;

use super::PREDICTIONS_MAX;
use super::labels::{ChangedDays, EarlyLabelMap, find_early, put_outcomes};
use crate::expiry::Expiry;
use crate::id::Timestamp;
use crate::key::Key;
use crate::monitor::{DriftBook, Outcome, PredictionRecord};
use crate::plan::draft::{Draft, PlanError};
use crate::plan::field::{TEXT_BYTES_MAX, check_limit, check_text, ensure};
use crate::prediction_log::{JoinedLabel, ServedBatch, ServedPrediction, ServedRows};
use crate::quality::{QUALITY_METRICS_MAX, QualitySettings};
use crate::rejection::Rejection;
use crate::window::{DAY, HOUR, format_time_span};

/// Maximum days of event time per flush. Equals the number of scheduled deletions per entry, so that expiry keeps up with
/// ingestion.
pub const FLUSH_DAYS_MAX: usize = 4;
/// Maximum prediction log retention, in microseconds.
const RETENTION_MICROS_MAX: i64 = 36_500 * DAY;

/// Rejects an out-of-range retention.
pub(in crate::plan) fn check_retention(field: &str, micros: i64) -> Result<(), Rejection> {
    ensure((HOUR..=RETENTION_MICROS_MAX).contains(&micros), field, || {
        format!(
            "{} is not from 1h to {}",
            format_time_span(micros),
            format_time_span(RETENTION_MICROS_MAX)
        )
    })
}

/// Rejects oversized settings for the quality that is computed from the log.
pub(super) fn check_quality(settings: &QualitySettings) -> Result<(), Rejection> {
    check_limit(
        settings.metrics.len(),
        QUALITY_METRICS_MAX,
        "quality metrics of a monitor",
    )?;
    for metric in &settings.metrics {
        check_text("quality.metrics", metric)?;
    }
    check_text("quality.query", settings.query.as_deref().unwrap_or_default())
}

fn check(batch: &ServedBatch) -> Result<(), Rejection> {
    check_retention("served.kept_micros", batch.kept_micros)?;
    let count = batch.rows.iter().map(ServedRows::len).sum();
    check_limit(count, PREDICTIONS_MAX, "predictions of one flush")?;
    let days: BTreeSet<_> = batch.rows.iter().map(ServedRows::day).collect();
    check_limit(days.len(), FLUSH_DAYS_MAX, "days of one flush")?;
    ensure(
        batch.rows.iter().all(ServedRows::is_consistent),
        "served.rows",
        || "columns are not equally long, or times not of one day".to_owned(),
    )
}

/// Stores predictions with unused ids, and joins their early labels. One that could never be joined to a label is skipped rather
/// than rejected, so that the flush's counters are still applied.
pub(super) fn put(
    draft: &mut Draft<'_>,
    deployment: &str,
    summary: &mut DriftBook,
    batch: &ServedBatch,
) -> Result<(), PlanError> {
    check(batch)?;
    let ids = || batch.rows.iter().flat_map(|rows| &rows.ids);
    let keys = ids().map(|id| Key::Prediction(deployment.to_owned(), id.clone()));
    let existing = draft.get_many::<PredictionRecord>(&keys.collect::<Vec<_>>())?;
    let early = find_early(draft, (deployment, summary), ids())?;
    let (until, index) = (draft.now.plus_micros(batch.kept_micros), draft.position.index);
    let (mut existing, mut seen) = (existing.into_iter(), BTreeSet::new());
    let (mut days, mut outcomes) = (BTreeSet::new(), Vec::new());
    let mut changed = ChangedDays::default();
    for (ordinal, rows) in (0..).zip(&batch.rows) {
        let fresh = rows.ids.iter().zip(&rows.scores).map(|(id, score)| {
            let is_taken = existing.next().is_some_and(|existing| existing.is_some());
            let can_be_joined = score.is_finite() && id.len() <= TEXT_BYTES_MAX;
            !is_taken && can_be_joined && seen.insert(id)
        });
        let fresh: Vec<bool> = fresh.collect();
        let mut rows = rows.clone();
        rows.retain_by_mask(&fresh);
        if let Some(day) = rows.day() {
            let joined = put_each(draft, deployment, (&rows, until), &early);
            changed.add_predictions(day);
            if !joined.is_empty() {
                changed.add_labels(day);
            }
            outcomes.extend(joined);
            draft.put(Key::Served(deployment.to_owned(), day, index, ordinal), rows);
            days.insert(day);
        }
    }
    for day in days {
        draft.schedule_deletion(
            batch.kept_micros,
            Expiry::Served(deployment.to_owned(), day, index),
        );
    }
    put_outcomes(draft, deployment, summary, outcomes, &mut changed)?;
    changed.store(draft, deployment)
}

/// Stores each prediction under its id, with its early label if there is one, and returns the outcomes.
fn put_each(
    draft: &mut Draft<'_>,
    deployment: &str,
    (rows, until): (&ServedRows, Timestamp),
    early: &EarlyLabelMap,
) -> Vec<(Key, Outcome)> {
    let (log_index, mut outcomes) = (draft.position.index, Vec::new());
    for ((id, score), at) in rows.ids.iter().zip(&rows.scores).zip(&rows.at) {
        let (version, score, at) = (rows.version.clone(), *score, *at);
        let mut joined = None;
        if let Some((span, waiting)) = early.get(id) {
            draft.delete(Key::EarlyLabel(deployment.to_owned(), *span, id.clone()));
            let (label, class) = (waiting.label, waiting.class.clone());
            joined = Some(JoinedLabel {
                label,
                log_index,
                class,
            });
            let key = Key::Outcome(
                deployment.to_owned(),
                at.floor_to(waiting.window_micros),
                id.clone(),
            );
            let version = version.clone();
            outcomes.push((
                key,
                Outcome {
                    version,
                    score,
                    label,
                },
            ));
        }
        let prediction = ServedPrediction {
            version,
            score,
            at,
            until,
            label: joined,
            replaced: Vec::new(),
        };
        let key = Key::Prediction(deployment.to_owned(), id.clone());
        draft.put(key, PredictionRecord::Served(prediction));
    }
    outcomes
}
