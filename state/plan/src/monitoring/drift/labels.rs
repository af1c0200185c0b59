//! Joins labels to predictions, whichever of the two arrives first.
//!
//! A prediction reaches the log some seconds after it was served, and later when nodes or networks are down. A label that
//! arrives before its prediction is kept for at least a day.
//!
//! Invariants: only a correction replaces a prediction's label; the number of waiting labels is limited, and they expire. At
//! cluster version 1 no label waits, and a repeated label counts as unmatched.

mod changed_days;
mod join;

use std::collections::BTreeMap;

use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::expiry::Expiry;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{LABELS_MAX, TEXT_BYTES_MAX, check_limit, check_text, ensure};
use covey_state::machine::version::ClusterFeature;
use covey_state::monitoring::monitor::{DriftSummary, Outcome, PredictionRecord};
use covey_state::monitoring::prediction_log::{EARLY_LABEL_BUCKET_MICROS, EarlyLabel, EarlyLabels};
use covey_state::serving::labels::{LabelBatch, SubmittedLabel};

use self::join::{Join, early_label};
use super::prediction_log::{check_not_moved, check_not_spread};
use super::predictions::oldest_keys;
use super::{check_window, read_summary};
use crate::draft::{Draft, PlanError, PlanResult};

pub(super) use self::changed_days::ChangedDays;

/// Maximum number of outcomes retained per deployment and group.
pub const RETAINED_OUTCOMES_MAX: u64 = 2_000_000;
/// Maximum number of early labels per deployment, group and day.
pub const EARLY_LABELS_MAX: u64 = 1_000_000;

/// Early labels by prediction id, each with the start of its arrival bucket.
pub(super) type EarlyLabelMap = BTreeMap<String, (Timestamp, EarlyLabel)>;

/// Records numeric labels without corrections, which every cluster version supports. They are not routed by id.
pub(crate) fn record_labels(
    draft: &mut Draft<'_>,
    deployment: &str,
    window_micros: i64,
    labels: &[(String, f64)],
) -> PlanResult {
    check_not_spread(deployment, &read_summary(draft, deployment)?)?;
    let submitted = |(id, number): &(String, f64)| SubmittedLabel {
        id: id.clone(),
        number: *number,
        class: None,
        outcome_window: None,
    };
    let batch = LabelBatch {
        deployment: deployment.to_owned(),
        window_micros,
        labels: labels.iter().map(submitted).collect(),
        correct: false,
    };
    submit_labels(draft, &batch)
}

/// Joins labels to predictions, and buffers those whose prediction has not arrived.
pub(crate) fn submit_labels(draft: &mut Draft<'_>, batch: &LabelBatch) -> PlanResult {
    check(batch)?;
    let deployment = batch.deployment.as_str();
    let mut summary = read_summary(draft, deployment)?;
    let before = summary;
    check_not_moved(
        draft,
        deployment,
        &summary,
        batch.labels.iter().map(|label| &label.id),
    )?;
    let mut join = join_all(draft, &summary, batch)?;
    let found = join.outcomes.len() as u64;
    let joined = put_outcomes(draft, deployment, &mut summary, join.outcomes, &mut join.changed)?;
    // If there is an outcome already, its prediction was deleted and then sent again.
    let repeated = join.repeated + found - joined;
    let count = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
    let unless_zero = |number: u64| Some(count(number)).filter(|number| *number > 0);
    let output = if draft.version.lacks(ClusterFeature::PredictionLog) {
        CommandOutput::Labels {
            joined: count(joined),
            unmatched: count(batch.labels.len() as u64 - joined),
            waiting: None,
            repeated: None,
            corrected: None,
        }
    } else {
        let waiting = put_early(draft, &mut summary, batch, &join.early);
        CommandOutput::Labels {
            joined: count(joined),
            unmatched: count(join.early.len() as u64 + join.orphaned),
            waiting: unless_zero(waiting),
            repeated: unless_zero(repeated),
            corrected: unless_zero(join.corrected),
        }
    };
    if joined > 0 || summary != before {
        draft.put(Key::DriftSummary(deployment.to_owned()), summary);
    }
    join.changed.store(draft, deployment)?;
    Ok(output)
}

fn check(batch: &LabelBatch) -> Result<(), Rejection> {
    check_window("window_micros", batch.window_micros)?;
    check_limit(batch.labels.len(), LABELS_MAX, "labels of one command")?;
    for label in &batch.labels {
        ensure(label.number.is_finite(), "labels", || {
            format!("the label of `{}` is {}", label.id, label.number)
        })?;
        check_text("labels.class_name", label.class.as_deref().unwrap_or_default())?;
    }
    Ok(())
}

/// Applies one label per id: the last one among corrections, and otherwise the first.
fn join_all<'a>(
    draft: &mut Draft<'_>,
    summary: &DriftSummary,
    batch: &'a LabelBatch,
) -> Result<Join<'a>, PlanError> {
    let ids = batch.labels.iter().map(|label| &label.id);
    let key_for = |id: &String| Key::Prediction(batch.deployment.clone(), id.clone());
    let keys: Vec<Key> = ids.clone().map(key_for).collect();
    let stored = draft.get_many::<PredictionRecord>(&keys)?;
    let early = find_early(draft, batch.deployment.as_str(), summary, ids.clone())?;
    let mut chosen = BTreeMap::new();
    for (position, id) in ids.enumerate() {
        if batch.correct || !chosen.contains_key(id) {
            chosen.insert(id, position);
        }
    }
    let mut join = Join::new(batch);
    let now = draft.now;
    for (position, (label, stored)) in batch.labels.iter().zip(stored).enumerate() {
        match stored.filter(|stored| !is_expired(stored, now)) {
            _ if chosen.get(&label.id) != Some(&position) => join.repeated += 1,
            Some(stored) => join.with_prediction(draft, label, stored)?,
            None => join.without_prediction(draft, label, early.get(&label.id)),
        }
    }
    Ok(join)
}

/// Whether a prediction has expired. This log entry or one of the next deletes it.
fn is_expired(stored: &PredictionRecord, now: Timestamp) -> bool {
    matches!(stored, PredictionRecord::Served(prediction) if prediction.until <= now)
}

/// The early labels for these ids.
pub(super) fn find_early<'a>(
    draft: &Draft<'_>,
    deployment: &str,
    summary: &DriftSummary,
    ids: impl Iterator<Item = &'a String> + Clone,
) -> Result<EarlyLabelMap, PlanError> {
    // Labels in older buckets have expired; this same entry may delete them.
    let newest = draft.now.floor_to(EARLY_LABEL_BUCKET_MICROS);
    let oldest = newest.plus_micros(-EARLY_LABEL_BUCKET_MICROS);
    let Some(last) = summary.early_labels.filter(|early| early.span >= oldest) else {
        return Ok(EarlyLabelMap::new());
    };
    let spans = [oldest, newest].into_iter().filter(|span| *span <= last.span);
    let keys: Vec<Key> = spans
        .flat_map(|span| {
            ids.clone()
                .map(move |id| Key::EarlyLabel(deployment.to_owned(), span, id.clone()))
        })
        .collect();
    let labels = draft.get_many::<EarlyLabel>(&keys)?;
    let found = keys.into_iter().zip(labels);
    let found = found.filter_map(|(key, label)| match (key, label) {
        (Key::EarlyLabel(_, span, id), Some(label)) => Some((id, (span, label))),
        (_, _) => None,
    });
    Ok(found.collect())
}

/// Keeps labels until their predictions arrive, and returns how many it keeps. Labels beyond the limit are dropped.
fn put_early(
    draft: &mut Draft<'_>,
    summary: &mut DriftSummary,
    batch: &LabelBatch,
    labels: &[&SubmittedLabel],
) -> u64 {
    let deployment = batch.deployment.as_str();
    let span = draft.now.floor_to(EARLY_LABEL_BUCKET_MICROS);
    let existing = summary.early_labels.filter(|early| early.span == span);
    let before = existing.map_or(0, |early| early.count);
    let capacity = usize::try_from(EARLY_LABELS_MAX - before).unwrap_or(usize::MAX);
    let mut count = before;
    let can_wait = labels.iter().filter(|label| label.id.len() <= TEXT_BYTES_MAX);
    for label in can_wait.take(capacity) {
        count += 1;
        draft.put(
            Key::EarlyLabel(deployment.to_owned(), span, label.id.clone()),
            early_label(batch, label),
        );
    }
    if count > before {
        if existing.is_none() {
            let ends = span.plus_micros(2 * EARLY_LABEL_BUCKET_MICROS);
            let remaining = ends.micros() - draft.now.micros();
            draft.schedule_deletion(remaining, Expiry::EarlyLabels(deployment.to_owned(), span));
        }
        summary.early_labels = Some(EarlyLabels { span, count });
    }
    count - before
}

/// Stores the outcomes that do not exist yet, and returns how many.
pub(super) fn put_outcomes(
    draft: &mut Draft<'_>,
    deployment: &str,
    summary: &mut DriftSummary,
    outcomes: Vec<(Key, Outcome)>,
    changed: &mut ChangedDays,
) -> Result<u64, PlanError> {
    let keys: Vec<Key> = outcomes.iter().map(|(key, _)| key.clone()).collect();
    let existing = draft.get_many::<Outcome>(&keys)?;
    let fresh = outcomes.into_iter().zip(existing);
    let fresh: Vec<_> = fresh
        .filter_map(|(outcome, existing)| existing.is_none().then_some(outcome))
        .collect();
    let joined = fresh.len() as u64;
    let surplus = (summary.outcomes + joined).saturating_sub(RETAINED_OUTCOMES_MAX);
    let from = Key::Outcome(deployment.to_owned(), Timestamp::MIN, String::new());
    let oldest = oldest_keys(draft, deployment, surplus, &from)?;
    summary.outcomes += joined - oldest.len() as u64;
    for key in oldest.iter().chain(fresh.iter().map(|(key, _)| key)) {
        if let Key::Outcome(_, start, _) = key {
            changed.add_labels(*start);
        }
    }
    for key in oldest {
        draft.delete(key);
    }
    for (key, outcome) in fresh {
        draft.put(key, outcome);
    }
    Ok(joined)
}
