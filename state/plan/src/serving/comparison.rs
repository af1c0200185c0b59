//! Stores the score pairs of rollouts.
//!
//! Invariants: a deployment's pairs belong to one rollout, are counted in its pair set, and expire together with the
//! newest one's prediction; a prediction id has
//! one pair, the first that arrived, so repeating a command changes nothing.

use std::collections::BTreeSet;

use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::expiry::Expiry;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_finite, check_limit, check_object_name, check_text};
use covey_state::monitoring::monitor::PredictionRecord;
use covey_state::serving::checks::check_retention;
use covey_state::serving::comparison::{
    Comparison, PAIRS_MAX, PAIRS_PER_COMMAND_MAX, PairChange, PairCommand, PairSet, ScorePair,
};
use covey_state::time_span::DAY;

use crate::draft::{Draft, PlanError, PlanResult};

/// A rollout with `days_min` reaches [`PAIRS_MAX`] after this multiple of it, at the earliest.
const HORIZON_MULTIPLE: u64 = 4;

/// Adds or discards score pairs. Returns how many the rollout has afterwards.
pub(crate) fn decide(draft: &mut Draft<'_>, command: &PairCommand) -> PlanResult {
    let name = command.deployment.as_str();
    let rollout = command.rollout;
    check_object_name(draft.version, "deployment", name)?;
    let mut stored = draft.get::<PairSet>(&Key::PairSet(name.to_owned()))?;
    if stored.is_some_and(|set| set.rollout > rollout) {
        return Ok(CommandOutput::Number(0));
    }
    let is_discarded = matches!(command.change, PairChange::Discard);
    if let Some(obsolete) = stored.take_if(|set| is_discarded || set.rollout < rollout) {
        draft.delete(Key::Due(obsolete.until, Expiry::ScorePairs(name.to_owned())));
        delete_pairs(draft, name);
    }
    let PairChange::Add {
        pairs,
        retention_micros,
        days_min,
    } = &command.change
    else {
        return Ok(CommandOutput::Number(0));
    };
    check_retention("retention_micros", *retention_micros)?;
    let mut set = stored.unwrap_or(PairSet {
        rollout,
        pairs: 0,
        span: None,
        until: draft.now.plus_micros(*retention_micros),
    });
    add(draft, name, &mut set, pairs, *days_min)?;
    let until = draft.now.plus_micros(*retention_micros);
    let expiry = Expiry::ScorePairs(name.to_owned());
    match stored {
        None => draft.schedule_deletion(*retention_micros, expiry),
        // A full set is not renewed, so collection restarts once its predictions have expired.
        Some(old) if set.pairs > old.pairs && until > old.until => {
            draft.delete(Key::Due(old.until, expiry.clone()));
            draft.schedule_deletion(*retention_micros, expiry);
            set.until = until;
        }
        Some(_) => {}
    }
    if stored != Some(set) {
        draft.put(Key::PairSet(name.to_owned()), set);
    }
    Ok(CommandOutput::Number(set.pairs))
}

/// Deletes all of a deployment's score pairs.
pub(crate) fn delete_pairs(draft: &mut Draft<'_>, deployment: &str) {
    let first = |name| Key::ScorePair(name, String::new());
    draft.delete_range(first(deployment.to_owned()), first(format!("{deployment}\0")));
    draft.delete(Key::PairSet(deployment.to_owned()));
}

/// Deletes the score pairs of erased predictions.
pub(crate) fn erase_pairs(
    draft: &mut Draft<'_>,
    deployment: &str,
    ids: &BTreeSet<String>,
) -> Result<(), PlanError> {
    let set_key = Key::PairSet(deployment.to_owned());
    let Some(mut set) = draft.get::<PairSet>(&set_key)? else {
        return Ok(());
    };
    let keys = ids
        .iter()
        .map(|id| Key::ScorePair(deployment.to_owned(), id.clone()));
    let keys: Vec<Key> = keys.collect();
    let stored = draft.get_many::<ScorePair>(&keys)?;
    for (key, _) in keys.into_iter().zip(stored).filter(|(_, pair)| pair.is_some()) {
        draft.delete(key);
        set.pairs -= 1;
    }
    draft.put(set_key, set);
    Ok(())
}

/// Rejects a comparison that is too large to store.
pub(crate) fn check(field: &str, comparison: &Comparison) -> Result<(), Rejection> {
    check_text(&format!("{field}.metric"), &comparison.metric)?;
    check_text(&format!("{field}.reason"), &comparison.reason)
}

fn add(
    draft: &mut Draft<'_>,
    name: &str,
    set: &mut PairSet,
    pairs: &[(String, ScorePair)],
    days_min: Option<u32>,
) -> Result<(), PlanError> {
    check_limit(pairs.len(), PAIRS_PER_COMMAND_MAX, "score pairs of one command")?;
    let keys = |key: fn(String, String) -> Key| -> Vec<Key> {
        pairs
            .iter()
            .map(|(id, _)| key(name.to_owned(), id.clone()))
            .collect()
    };
    // Reads still see the pairs of a rollout that this command replaces.
    let existing = match set.pairs {
        0 => vec![None; pairs.len()],
        _ => draft.get_many::<ScorePair>(&keys(Key::ScorePair))?,
    };
    let predictions = draft.get_many::<PredictionRecord>(&keys(Key::Prediction))?;
    let mut seen = BTreeSet::new();
    let mut admitted = None;
    for (((id, pair), existing), prediction) in pairs.iter().zip(existing).zip(predictions) {
        check_text("pairs.id", id)?;
        check_finite("pairs.stable", pair.stable)?;
        check_finite("pairs.candidate", pair.candidate)?;
        let owns_id = prediction.is_none_or(|prediction| is_same_row(&prediction, pair));
        let (first, last) = set.span.unwrap_or((pair.at, pair.at));
        let span = (first.min(pair.at), last.max(pair.at));
        // The rows of a request stay together, because they are a query for NDCG.
        let is_due =
            admitted == Some(pair.request) || days_min.is_none_or(|days| set.pairs < allowance(span, days));
        if existing.is_none() && owns_id && is_due && set.pairs < PAIRS_MAX && seen.insert(id) {
            draft.put(Key::ScorePair(name.to_owned(), id.clone()), *pair);
            set.pairs += 1;
            set.span = days_min.and(Some(span));
            admitted = Some(pair.request);
        }
    }
    Ok(())
}

/// How many pairs a rollout may have whose event times have this span: one day's share at once, and the rest evenly.
fn allowance((first, last): (Timestamp, Timestamp), days_min: u32) -> u64 {
    let daily = PAIRS_MAX / (HORIZON_MULTIPLE * u64::from(days_min.max(1)));
    daily + daily.saturating_mul(last.micros().abs_diff(first.micros())) / DAY.unsigned_abs()
}

/// Whether the logged prediction is one of the pair. If not, the id was reused, and its label belongs to another row.
fn is_same_row(prediction: &PredictionRecord, pair: &ScorePair) -> bool {
    let scores = [pair.stable.to_bits(), pair.candidate.to_bits()];
    matches!(prediction, PredictionRecord::Served(served) if scores.contains(&served.score.to_bits()))
}
