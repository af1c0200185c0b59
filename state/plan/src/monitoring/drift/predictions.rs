//! Stores predictions that arrive without their features, as they do at cluster version 1.
//!
//! Invariants: an id belongs to the first prediction that arrived under it, for as long as that is kept; the number of
//! predictions is limited, and the oldest are deleted first.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::validation::TEXT_BYTES_MAX;
use covey_state::monitoring::monitor::{DriftSummary, LoggedPrediction, PredictionRecord};
use covey_state::record::Record;

use crate::draft::{Draft, PlanError};

/// Maximum number of predictions retained per deployment, labeled or not.
pub const RETAINED_PREDICTIONS_MAX: u64 = 1_000_000;

/// Stores predictions with unused ids. One that could never be joined to a label is skipped rather than rejected, so that the
/// flush's counters are still applied.
pub(super) fn put(
    draft: &mut Draft<'_>,
    deployment: &str,
    summary: &mut DriftSummary,
    predictions: &[LoggedPrediction],
) -> Result<(), PlanError> {
    let key_for = |id: &String| Key::Prediction(deployment.to_owned(), id.clone());
    let keys: Vec<Key> = predictions
        .iter()
        .map(|prediction| key_for(&prediction.id))
        .collect();
    let existing = draft.get_many::<PredictionRecord>(&keys)?;
    let mut seen = BTreeSet::new();
    for ((key, prediction), existing) in keys.into_iter().zip(predictions).zip(existing) {
        let can_be_joined = prediction.score.is_finite() && prediction.id.len() <= TEXT_BYTES_MAX;
        if existing.is_none() && can_be_joined && seen.insert(&prediction.id) {
            let at = prediction.at;
            let id = prediction.id.clone();
            draft.put(Key::PredictionAge(deployment.to_owned(), at, id), Record::Marker);
            draft.put(key, PredictionRecord::Waiting(prediction.clone()));
        }
    }
    // Only predictions of earlier entries are deleted: reads do not see those that this entry adds.
    let surplus = (summary.predictions + seen.len() as u64).saturating_sub(RETAINED_PREDICTIONS_MAX);
    let oldest = oldest_keys(
        draft,
        deployment,
        surplus,
        &Key::PredictionAge(deployment.to_owned(), Timestamp::MIN, String::new()),
    )?;
    summary.predictions += seen.len() as u64 - oldest.len() as u64;
    for key in oldest {
        if let Key::PredictionAge(_, _, id) = &key {
            draft.delete(key_for(id));
        }
        draft.delete(key);
    }
    Ok(())
}

/// The first `count` keys of the kind and deployment of `from`.
pub(super) fn oldest_keys(
    draft: &Draft<'_>,
    deployment: &str,
    count: u64,
    from: &Key,
) -> Result<Vec<Key>, PlanError> {
    let mut oldest = Vec::new();
    if count == 0 {
        return Ok(oldest);
    }
    let kind = std::mem::discriminant(from);
    draft.scan(from, &mut |key, _| {
        let same = std::mem::discriminant(&key) == kind && key.name().is_some_and(|name| name == deployment);
        if !same || oldest.len() as u64 == count {
            return ControlFlow::Break(());
        }
        oldest.push(key);
        ControlFlow::Continue(())
    })?;
    Ok(oldest)
}
