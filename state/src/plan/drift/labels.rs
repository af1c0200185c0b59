//! Joins labels to predictions, whichever of the two arrives first.
//!
//! A prediction reaches the log some seconds after it was served, and later when nodes or networks are down. A label that
//! arrives before its prediction is kept for at least a day.
//!
//! Invariants: a prediction gets one label, the first that arrives; the number of waiting labels is limited, and they expire. At
//! cluster version 1 no label waits, and a repeated label counts as unmatched.

use std::collections::{BTreeMap, BTreeSet};

use super::predictions::oldest_keys;
use super::{check_window, read_summary};
use crate::expiry::Expiry;
use crate::id::Timestamp;
use crate::key::Key;
use crate::monitor::{DriftBook, Outcome, PredictionRecord};
use crate::output::CommandOutput;
use crate::plan::draft::{Draft, PlanError, PlanResult};
use crate::plan::field::{TEXT_BYTES_MAX, check_limit, ensure};
use crate::prediction_log::{
    EARLY_LABEL_BUCKET_MICROS, EarlyLabel, EarlyLabels, JoinedLabel, ServedPrediction,
};
use crate::rejection::Rejection;
use crate::version::ClusterVersion;

/// Maximum number of labels per command.
pub const LABELS_MAX: usize = 10_000;
/// Maximum number of outcomes retained per deployment.
pub const RETAINED_OUTCOMES_MAX: u64 = 2_000_000;
/// Maximum number of early labels per deployment per day.
pub const EARLY_LABELS_MAX: u64 = 1_000_000;

/// Early labels by prediction id, each with the start of its arrival bucket.
pub(super) type EarlyLabelMap = BTreeMap<String, (Timestamp, EarlyLabel)>;

/// A command's labels, grouped by outcome.
#[derive(Default)]
struct ClassifiedLabels<'a> {
    outcomes: Vec<(Key, Outcome)>,
    /// Labels whose predictions have not arrived.
    early: Vec<(&'a String, f64)>,
    repeated: u64,
}

/// Joins labels to predictions, and buffers those whose prediction has not arrived.
pub(in crate::plan) fn record_labels(
    draft: &mut Draft<'_>,
    deployment: &str,
    window_micros: i64,
    labels: &[(String, f64)],
) -> PlanResult {
    check(window_micros, labels)?;
    let mut summary = read_summary(draft, deployment)?;
    let before = summary;
    let classified = classify(draft, (deployment, &summary), window_micros, labels)?;
    let found = classified.outcomes.len() as u64;
    let joined = put_outcomes(draft, deployment, &mut summary, classified.outcomes)?;
    // If there is an outcome already, its prediction was deleted and then sent again.
    let repeated = classified.repeated + found - joined;
    let count = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
    let output = if draft.version < ClusterVersion::V2 {
        CommandOutput::Labels {
            joined: count(joined),
            unmatched: count(labels.len() as u64 - joined),
            waiting: None,
            repeated: None,
        }
    } else {
        let waiting = put_early(
            draft,
            deployment,
            &mut summary,
            (window_micros, &classified.early),
        );
        CommandOutput::Labels {
            joined: count(joined),
            unmatched: count(classified.early.len() as u64),
            waiting: Some(count(waiting)).filter(|waiting| *waiting > 0),
            repeated: Some(count(repeated)).filter(|repeated| *repeated > 0),
        }
    };
    if joined > 0 || summary != before {
        draft.put(Key::DriftBook(deployment.to_owned()), summary);
    }
    Ok(output)
}

fn check(window_micros: i64, labels: &[(String, f64)]) -> Result<(), Rejection> {
    check_window("window_micros", window_micros)?;
    check_limit(labels.len(), LABELS_MAX, "labels of one command")?;
    for (id, label) in labels {
        ensure(label.is_finite(), "labels", || {
            format!("the label of `{id}` is {label}")
        })?;
    }
    Ok(())
}

/// Looks up the prediction of each label, and marks those without a label as labelled.
fn classify<'a>(
    draft: &mut Draft<'_>,
    (deployment, summary): (&str, &DriftBook),
    window_micros: i64,
    labels: &'a [(String, f64)],
) -> Result<ClassifiedLabels<'a>, PlanError> {
    let key_for = |id: &String| Key::Prediction(deployment.to_owned(), id.clone());
    let stored: Vec<Key> = labels.iter().map(|(id, _)| key_for(id)).collect();
    let stored = draft.get_many::<PredictionRecord>(&stored)?;
    let early = find_early(draft, (deployment, summary), labels.iter().map(|(id, _)| id))?;
    let (now, log_index) = (draft.now, draft.position.index);
    let (mut seen, mut classified) = (BTreeSet::new(), ClassifiedLabels::default());
    for ((id, label), stored) in labels.iter().zip(stored) {
        let is_first = seen.insert(id);
        let (version, score, at, labelled) = match stored.filter(|stored| !is_expired(stored, now)) {
            None if is_first && !early.contains_key(id) => {
                classified.early.push((id, *label));
                continue;
            }
            Some(PredictionRecord::Waiting(prediction)) if is_first => (
                prediction.version,
                prediction.score,
                prediction.at,
                PredictionRecord::Labelled,
            ),
            Some(PredictionRecord::Served(prediction)) if is_first && prediction.label.is_none() => {
                let label = Some(JoinedLabel {
                    label: *label,
                    log_index,
                });
                let labelled = ServedPrediction {
                    label,
                    ..prediction.clone()
                };
                (
                    prediction.version,
                    prediction.score,
                    prediction.at,
                    PredictionRecord::Served(labelled),
                )
            }
            None
            | Some(PredictionRecord::Waiting(_) | PredictionRecord::Served(_) | PredictionRecord::Labelled) =>
            {
                classified.repeated += 1;
                continue;
            }
        };
        draft.put(key_for(id), labelled);
        let (key, start) = (deployment.to_owned(), at.floor_to(window_micros));
        let label = *label;
        classified.outcomes.push((
            Key::Outcome(key, start, id.clone()),
            Outcome {
                version,
                score,
                label,
            },
        ));
    }
    Ok(classified)
}

/// Whether a prediction has expired. This log entry or one of the next deletes it.
fn is_expired(stored: &PredictionRecord, now: Timestamp) -> bool {
    matches!(stored, PredictionRecord::Served(prediction) if prediction.until <= now)
}

/// The early labels for these ids.
pub(super) fn find_early<'a>(
    draft: &Draft<'_>,
    (deployment, summary): (&str, &DriftBook),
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
    deployment: &str,
    summary: &mut DriftBook,
    (window_micros, labels): (i64, &[(&String, f64)]),
) -> u64 {
    let span = draft.now.floor_to(EARLY_LABEL_BUCKET_MICROS);
    let existing = summary.early_labels.filter(|early| early.span == span);
    let before = existing.map_or(0, |early| early.count);
    let capacity = usize::try_from(EARLY_LABELS_MAX - before).unwrap_or(usize::MAX);
    let mut count = before;
    let can_wait = labels.iter().filter(|(id, _)| id.len() <= TEXT_BYTES_MAX);
    for (id, label) in can_wait.take(capacity) {
        count += 1;
        draft.put(
            Key::EarlyLabel(deployment.to_owned(), span, (*id).clone()),
            EarlyLabel {
                label: *label,
                window_micros,
            },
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
    summary: &mut DriftBook,
    outcomes: Vec<(Key, Outcome)>,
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
    for key in oldest {
        draft.delete(key);
    }
    for (key, outcome) in fresh {
        draft.put(key, outcome);
    }
    Ok(joined)
}
