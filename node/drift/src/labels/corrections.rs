//! Checks corrections, and finds the outcomes that they must update where the state machine cannot derive their keys.
//!
//! An outcome's key has the start of its window, by the window length at the time of its first label. A prediction from cluster
//! version 1 does not even keep its event time.

use std::collections::{BTreeMap, BTreeSet};

use covey_cluster::Consistency;
use covey_features::prediction_log::records_in;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_named;
use covey_state::catalog::window::WINDOW_MICROS_MAX;
use covey_state::monitoring::monitor::PredictionRecord;
use covey_state::monitoring::prediction_log::CORRECTIONS_MAX;
use covey_state::serving::labels::LabelBatch;
use covey_state::{GroupId, Key, Rejection, Timestamp};

/// The earliest and latest possible window start of an outcome, by prediction id.
type Candidates = BTreeMap<String, (Timestamp, Timestamp)>;

/// Rejects the corrections of a group if one exceeds its prediction's limit, so that no other group applies its own. Sets
/// `outcome_window` for the labels whose outcome is not stored under the current window length.
pub(super) async fn prepare(
    context: &Context,
    caller: &Caller,
    group: GroupId,
    batch: &mut LabelBatch,
) -> Result<(), Failure> {
    let ids: Vec<String> = batch.labels.iter().map(|label| label.id.clone()).collect();
    let records = records_in(context, caller, &batch.deployment, &ids, &vec![group; ids.len()]).await?;
    check_limits(batch, &records)?;
    let mut missing = misplaced(context, caller, group, &*batch, records).await?;
    let (Some(first), Some(last)) = (
        missing.values().map(|range| range.0).min(),
        missing.values().map(|range| range.1).max(),
    ) else {
        return Ok(());
    };
    let from = Key::Outcome(batch.deployment.clone(), first, String::new());
    let mut pages = context
        .groups
        .pages(caller, group, from, same_named, Consistency::Linearizable);
    let mut found = BTreeMap::new();
    'search: while let Some(page) = pages.next().await? {
        for (key, _) in page {
            let Key::Outcome(_, start, id) = key else { continue };
            if start > last || missing.is_empty() {
                break 'search;
            }
            if missing
                .get(&id)
                .is_some_and(|(first, last)| (*first..=*last).contains(&start))
            {
                missing.remove(&id);
                found.insert(id, start);
            }
        }
    }
    for label in &mut batch.labels {
        label.outcome_window = found.get(&label.id).copied();
    }
    Ok(())
}

/// Checks the last correction of each id, which is the one that counts.
fn check_limits(batch: &LabelBatch, records: &[Option<PredictionRecord>]) -> Result<(), Failure> {
    let mut seen = BTreeSet::new();
    for (label, record) in batch.labels.iter().zip(records).rev() {
        if seen.insert(&label.id)
            && let Some(PredictionRecord::Served(prediction)) = record
            && prediction.rejects_correction(label)
        {
            let what = format!("corrections of prediction `{}`", label.id);
            let limit = CORRECTIONS_MAX as u64;
            return Err(Failure::Rejected(Rejection::Limit { what, limit }));
        }
    }
    Ok(())
}

/// The labeled predictions that have no outcome under the current window length.
async fn misplaced(
    context: &Context,
    caller: &Caller,
    group: GroupId,
    batch: &LabelBatch,
    records: Vec<Option<PredictionRecord>>,
) -> Result<Candidates, Failure> {
    let mut missing = Candidates::new();
    let mut keys = Vec::new();
    for (label, record) in batch.labels.iter().zip(records) {
        let id = label.id.clone();
        match record {
            Some(PredictionRecord::Served(prediction)) if prediction.label.is_some() => {
                let start = prediction.at.floor_to(batch.window_micros);
                keys.push(Key::Outcome(batch.deployment.clone(), start, id.clone()));
                missing.insert(id, (prediction.at.plus_micros(-WINDOW_MICROS_MAX), prediction.at));
            }
            Some(PredictionRecord::Labelled) => {
                missing.insert(id, (Timestamp::MIN, Timestamp::MAX));
            }
            Some(PredictionRecord::Served(_) | PredictionRecord::Waiting(_)) | None => {}
        }
    }
    if keys.is_empty() {
        return Ok(missing);
    }
    let outcomes = context
        .groups
        .get_many(caller, group, keys.clone(), Consistency::Linearizable)
        .await?;
    for (key, outcome) in keys.into_iter().zip(outcomes) {
        if let (Key::Outcome(_, _, id), Some(_)) = (key, outcome) {
            missing.remove(&id);
        }
    }
    Ok(missing)
}
