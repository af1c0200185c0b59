//! Joins labels to predictions, whichever of the two arrives first.
//!
//! A prediction reaches the log some seconds after it was served, and later when nodes or networks are down. A label that
//! arrives before its prediction is kept for at least a day.
//!
//! Invariants: a prediction gets one label, the first that arrives; the number of waiting labels is limited, and they expire. At
//! cluster version 1 no label waits, and a repeated label counts as unmatched.

use std::collections::{BTreeMap, BTreeSet};

use super::predictions::oldest;
use super::{book, check_window};
use crate::answer::Answer;
use crate::due::Due;
use crate::id::Timestamp;
use crate::key::Key;
use crate::monitor::{DriftBook, KeptPrediction, Outcome};
use crate::plan::draft::{Decided, Draft, Stop};
use crate::plan::field::{TEXT_BYTES_MAX, ensure, within};
use crate::rejection::Rejection;
use crate::served::{EARLY_LABELS_SPAN_MICROS, EarlyLabel, EarlyLabels, JoinedLabel, ServedPrediction};
use crate::version::ClusterVersion;

/// Maximum number of labels per command.
pub const LABELS_MAX: usize = 10_000;
/// Maximum number of outcomes retained per deployment.
pub const OUTCOMES_KEPT_MAX: u64 = 2_000_000;
/// Maximum number of early labels per deployment per day.
pub const EARLY_LABELS_MAX: u64 = 1_000_000;

/// Early labels by prediction id, each with the start of its arrival bucket.
pub(super) type Early = BTreeMap<String, (Timestamp, EarlyLabel)>;

/// A command's labels, grouped by outcome.
#[derive(Default)]
struct Sorted<'a> {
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
) -> Decided {
    check(window_micros, labels)?;
    let mut book = book(draft, deployment)?;
    let before = book;
    let sorted = sort(draft, (deployment, &book), window_micros, labels)?;
    let found = sorted.outcomes.len() as u64;
    let joined = put_outcomes(draft, deployment, &mut book, sorted.outcomes)?;
    // If there is an outcome already, its prediction was deleted and then sent again.
    let repeated = sorted.repeated + found - joined;
    let count = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
    let answer = if draft.version < ClusterVersion::V2 {
        Answer::Labels {
            joined: count(joined),
            unmatched: count(labels.len() as u64 - joined),
            waiting: None,
            repeated: None,
        }
    } else {
        let waiting = put_early(draft, deployment, &mut book, (window_micros, &sorted.early));
        Answer::Labels {
            joined: count(joined),
            unmatched: count(sorted.early.len() as u64),
            waiting: Some(count(waiting)).filter(|waiting| *waiting > 0),
            repeated: Some(count(repeated)).filter(|repeated| *repeated > 0),
        }
    };
    if joined > 0 || book != before {
        draft.put(Key::DriftBook(deployment.to_owned()), book);
    }
    Ok(answer)
}

fn check(window_micros: i64, labels: &[(String, f64)]) -> Result<(), Rejection> {
    check_window("window_micros", window_micros)?;
    within(labels.len(), LABELS_MAX, "labels of one command")?;
    for (id, label) in labels {
        ensure(label.is_finite(), "labels", || {
            format!("the label of `{id}` is {label}")
        })?;
    }
    Ok(())
}

/// Looks up the prediction of each label, and marks those without a label as labelled.
fn sort<'a>(
    draft: &mut Draft<'_>,
    (deployment, book): (&str, &DriftBook),
    window_micros: i64,
    labels: &'a [(String, f64)],
) -> Result<Sorted<'a>, Stop> {
    let place = |id: &String| Key::Prediction(deployment.to_owned(), id.clone());
    let kept: Vec<Key> = labels.iter().map(|(id, _)| place(id)).collect();
    let kept = draft.get_many::<KeptPrediction>(&kept)?;
    let early = early(draft, (deployment, book), labels.iter().map(|(id, _)| id))?;
    let (now, log_index) = (draft.now, draft.position.index);
    let (mut seen, mut sorted) = (BTreeSet::new(), Sorted::default());
    for ((id, label), kept) in labels.iter().zip(kept) {
        let is_first = seen.insert(id);
        let (version, score, at, labelled) = match kept.filter(|kept| !is_gone(kept, now)) {
            None if is_first && !early.contains_key(id) => {
                sorted.early.push((id, *label));
                continue;
            }
            Some(KeptPrediction::Waiting(made)) if is_first => {
                (made.version, made.score, made.at, KeptPrediction::Labelled)
            }
            Some(KeptPrediction::Served(made)) if is_first && made.label.is_none() => {
                let label = Some(JoinedLabel {
                    label: *label,
                    log_index,
                });
                let labelled = ServedPrediction {
                    label,
                    ..made.clone()
                };
                (
                    made.version,
                    made.score,
                    made.at,
                    KeptPrediction::Served(labelled),
                )
            }
            None
            | Some(KeptPrediction::Waiting(_) | KeptPrediction::Served(_) | KeptPrediction::Labelled) => {
                sorted.repeated += 1;
                continue;
            }
        };
        draft.put(place(id), labelled);
        let (key, start) = (deployment.to_owned(), at.floor_to(window_micros));
        let label = *label;
        sorted.outcomes.push((
            Key::Outcome(key, start, id.clone()),
            Outcome {
                version,
                score,
                label,
            },
        ));
    }
    Ok(sorted)
}

/// Whether a prediction has expired. This log entry or one of the next deletes it.
fn is_gone(kept: &KeptPrediction, now: Timestamp) -> bool {
    matches!(kept, KeptPrediction::Served(made) if made.until <= now)
}

/// The early labels for these ids.
pub(super) fn early<'a>(
    draft: &Draft<'_>,
    (deployment, book): (&str, &DriftBook),
    ids: impl Iterator<Item = &'a String> + Clone,
) -> Result<Early, Stop> {
    // Labels in older buckets have expired; this same entry may delete them.
    let newest = draft.now.floor_to(EARLY_LABELS_SPAN_MICROS);
    let oldest = newest.plus_micros(-EARLY_LABELS_SPAN_MICROS);
    let Some(last) = book.early_labels.filter(|early| early.span >= oldest) else {
        return Ok(Early::new());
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
    book: &mut DriftBook,
    (window_micros, labels): (i64, &[(&String, f64)]),
) -> u64 {
    let span = draft.now.floor_to(EARLY_LABELS_SPAN_MICROS);
    let known = book.early_labels.filter(|early| early.span == span);
    let before = known.map_or(0, |early| early.count);
    let room = usize::try_from(EARLY_LABELS_MAX - before).unwrap_or(usize::MAX);
    let mut count = before;
    let can_wait = labels.iter().filter(|(id, _)| id.len() <= TEXT_BYTES_MAX);
    for (id, label) in can_wait.take(room) {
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
        if known.is_none() {
            let ends = span.plus_micros(2 * EARLY_LABELS_SPAN_MICROS);
            let left = ends.micros() - draft.now.micros();
            draft.let_go_after(left, Due::EarlyLabels(deployment.to_owned(), span));
        }
        book.early_labels = Some(EarlyLabels { span, count });
    }
    count - before
}

/// Stores the outcomes that do not exist yet, and returns how many.
pub(super) fn put_outcomes(
    draft: &mut Draft<'_>,
    deployment: &str,
    book: &mut DriftBook,
    outcomes: Vec<(Key, Outcome)>,
) -> Result<u64, Stop> {
    let keys: Vec<Key> = outcomes.iter().map(|(key, _)| key.clone()).collect();
    let known = draft.get_many::<Outcome>(&keys)?;
    let fresh = outcomes.into_iter().zip(known);
    let fresh: Vec<_> = fresh
        .filter_map(|(outcome, known)| known.is_none().then_some(outcome))
        .collect();
    let joined = fresh.len() as u64;
    let surplus = (book.outcomes + joined).saturating_sub(OUTCOMES_KEPT_MAX);
    let from = Key::Outcome(deployment.to_owned(), Timestamp::MIN, String::new());
    let oldest = oldest(draft, deployment, surplus, &from)?;
    book.outcomes += joined - oldest.len() as u64;
    for key in oldest {
        draft.delete(key);
    }
    for (key, outcome) in fresh {
        draft.put(key, outcome);
    }
    Ok(joined)
}
