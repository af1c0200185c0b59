//! Stores the prediction log, with features and labels.
//!
//! Invariants: an id belongs to the first prediction that arrived under it, for as long as that is kept; the predictions of one
//! flush expire together.

use std::collections::BTreeSet;

use covey_state::ClusterFeature;
use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::expiry::Expiry;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{
    FLUSH_DAYS_MAX, TEXT_BYTES_MAX, check_limit, check_object_name, check_text, ensure, wrong_state,
};
use covey_state::monitoring::monitor::{DriftSummary, Outcome, PredictionRecord};
use covey_state::monitoring::prediction_log::{
    LogBatch, LogCommand, LogSpread, ServedBatch, ServedPrediction, ServedRows, slot_of_prediction,
};
use covey_state::monitoring::quality::{QUALITY_METRICS_MAX, QualitySettings};
use covey_state::serving::checks::check_retention;
use covey_state::serving::labels::JoinedLabel;
use covey_state::topology::split::ShardState;

use super::labels::{ChangedDays, EarlyLabelMap, find_early, put_outcomes};
use super::predictions::oldest_keys;
use super::{PREDICTIONS_MAX, read_summary};
use crate::draft::{Draft, PlanError, PlanResult};

/// The predictions of one command.
struct Flush<'a> {
    kept_micros: i64,
    /// The number in the keys of its records.
    number: u64,
    /// The rows of each record, with its ordinal.
    tables: Vec<(u32, &'a ServedRows)>,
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

fn check(flush: &Flush<'_>) -> Result<(), Rejection> {
    check_retention("served.kept_micros", flush.kept_micros)?;
    let tables = || flush.tables.iter().map(|(_, rows)| *rows);
    let count = tables().map(ServedRows::len).sum();
    check_limit(count, PREDICTIONS_MAX, "predictions of one flush")?;
    let days: BTreeSet<_> = tables().map(ServedRows::day).collect();
    check_limit(days.len(), FLUSH_DAYS_MAX, "days of one flush")?;
    ensure(tables().all(ServedRows::is_consistent), "served.rows", || {
        "columns are not equally long, or times not of one day".to_owned()
    })
}

/// Rejects a command from a node that does not know yet that ids are spread over groups.
pub(super) fn check_not_spread(deployment: &str, summary: &DriftSummary) -> Result<(), Rejection> {
    summary.spread.map_or(Ok(()), |_| {
        let hint = "retry once this node has learned of the cluster's upgrade";
        Err(wrong_state(
            "prediction log",
            deployment,
            "spread over groups",
            hint,
        ))
    })
}

/// Rejects new ids whose slots a split has given to another group. Ids that this group holds already stay here.
pub(super) fn check_not_moved<'a>(
    draft: &Draft<'_>,
    deployment: &str,
    summary: &DriftSummary,
    ids: impl Iterator<Item = &'a String>,
) -> Result<(), PlanError> {
    let Some(state) = ShardState::read(draft.view())?.filter(|state| !state.children.is_empty()) else {
        return Ok(());
    };
    let moved = ids.filter(|id| !state.shard.contains(slot_of_prediction(deployment, id)));
    let moved: Vec<&String> = moved.collect();
    let keys = moved
        .iter()
        .map(|id| Key::Prediction(deployment.to_owned(), (*id).clone()));
    let stored = draft.get_many::<PredictionRecord>(&keys.collect::<Vec<_>>())?;
    let early = find_early(draft, deployment, summary, moved.iter().copied())?;
    let mut found = moved.iter().zip(stored);
    if found.all(|(id, stored)| stored.is_some() || early.contains_key(*id)) {
        Ok(())
    } else {
        Err(Rejection::Moved(draft.position.group).into())
    }
}

/// Spreads a log, or stores this group's part of a flush.
pub(crate) fn change_log(draft: &mut Draft<'_>, command: &LogCommand) -> PlanResult {
    match command {
        LogCommand::Spread(deployment) => spread(draft, deployment),
        LogCommand::Append(batch) => append(draft, batch),
    }
}

fn spread(draft: &mut Draft<'_>, deployment: &str) -> PlanResult {
    check_object_name(draft.version, "deployment", deployment)?;
    let mut summary = read_summary(draft, deployment)?;
    if let Some(spread) = summary.spread {
        return Ok(CommandOutput::Number(spread.has_earlier_ids.into()));
    }
    let mut has_earlier_ids = false;
    for first in [
        Key::Prediction(deployment.to_owned(), String::new()),
        Key::EarlyLabel(deployment.to_owned(), Timestamp::MIN, String::new()),
    ] {
        has_earlier_ids |= !oldest_keys(draft, deployment, 1, &first)?.is_empty();
    }
    summary.spread = Some(LogSpread { has_earlier_ids });
    draft.put(Key::DriftSummary(deployment.to_owned()), summary);
    Ok(CommandOutput::Number(has_earlier_ids.into()))
}

/// Stores the tables whose records do not exist yet, so that a repeated flush never replaces a record.
pub(crate) fn append(draft: &mut Draft<'_>, batch: &LogBatch) -> PlanResult {
    let deployment = batch.deployment.as_str();
    check_object_name(draft.version, "deployment", deployment)?;
    let mut tables = Vec::new();
    let mut ordinals = BTreeSet::new();
    for table in &batch.tables {
        let ordinal = table.ordinal;
        ensure(
            table.rows.part.is_some() && ordinals.insert(ordinal),
            "tables",
            || format!("table {ordinal} lacks the positions of its rows, or is listed twice"),
        )?;
        let Some(day) = table.rows.day() else { continue };
        let key = Key::Served(deployment.to_owned(), day, batch.flush, ordinal);
        if draft.get::<ServedRows>(&key)?.is_none() {
            tables.push((ordinal, &table.rows));
        }
    }
    let flush = Flush {
        kept_micros: batch.kept_micros,
        number: batch.flush,
        tables,
    };
    let before = read_summary(draft, deployment)?;
    let ids = flush.tables.iter().flat_map(|(_, rows)| &rows.ids);
    check_not_moved(draft, deployment, &before, ids)?;
    let mut summary = before;
    put_flush(draft, deployment, &mut summary, &flush)?;
    if summary != before {
        draft.put(Key::DriftSummary(deployment.to_owned()), summary);
    }
    Ok(CommandOutput::Done)
}

/// Stores a whole flush in the home group, as cluster version 2 does.
pub(super) fn put(
    draft: &mut Draft<'_>,
    deployment: &str,
    summary: &mut DriftSummary,
    batch: &ServedBatch,
) -> Result<(), PlanError> {
    let flush = Flush {
        kept_micros: batch.kept_micros,
        number: draft.position.index,
        tables: (0..).zip(&batch.rows).collect(),
    };
    put_flush(draft, deployment, summary, &flush)
}

/// Stores predictions with unused ids, and joins their early labels. One that could never be joined to a label is skipped rather
/// than rejected, so that the rest of the flush is still applied.
fn put_flush(
    draft: &mut Draft<'_>,
    deployment: &str,
    summary: &mut DriftSummary,
    batch: &Flush<'_>,
) -> Result<(), PlanError> {
    check(batch)?;
    let ids = || batch.tables.iter().flat_map(|(_, rows)| &rows.ids);
    let keys = ids().map(|id| Key::Prediction(deployment.to_owned(), id.clone()));
    let existing = draft.get_many::<PredictionRecord>(&keys.collect::<Vec<_>>())?;
    let early = find_early(draft, deployment, summary, ids())?;
    let until = draft.now.plus_micros(batch.kept_micros);
    let index = batch.number;
    let mut existing = existing.into_iter();
    let mut seen = BTreeSet::new();
    let mut days = BTreeSet::new();
    let mut outcomes = Vec::new();
    let mut changed = ChangedDays::default();
    // A model with typed columns may return no score.
    let keeps_unscored = draft.version.supports(ClusterFeature::TypedModels);
    for &(ordinal, rows) in &batch.tables {
        let fresh = rows.ids.iter().zip(&rows.scores).map(|(id, score)| {
            let is_taken = existing.next().is_some_and(|existing| existing.is_some());
            let is_valid = score.is_finite() || (score.is_nan() && keeps_unscored);
            let can_be_joined = is_valid && id.len() <= TEXT_BYTES_MAX;
            !is_taken && can_be_joined && seen.insert(id)
        });
        let fresh: Vec<bool> = fresh.collect();
        let mut rows = rows.clone();
        rows.retain_by_mask(&fresh);
        if let Some(part) = &mut rows.part {
            part.log_index = draft.position.index;
        }
        if let Some(day) = rows.day() {
            let joined = put_each(draft, deployment, &rows, until, &early);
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
    rows: &ServedRows,
    until: Timestamp,
    early: &EarlyLabelMap,
) -> Vec<(Key, Outcome)> {
    let log_index = draft.position.index;
    let mut outcomes = Vec::new();
    for ((id, score), at) in rows.ids.iter().zip(&rows.scores).zip(&rows.at) {
        let version = rows.version.clone();
        let score = *score;
        let at = *at;
        let mut joined = None;
        if let Some((span, waiting)) = early.get(id) {
            draft.delete(Key::EarlyLabel(deployment.to_owned(), *span, id.clone()));
            let label = waiting.label;
            let class = waiting.class.clone();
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
