//! Finds the outcomes that corrections must update, where the state machine cannot derive their keys.
//!
//! An outcome's key has the start of its window, by the window length at the time of its first label. A prediction from cluster
//! version 1 does not even keep its event time.

use std::collections::BTreeMap;

use covey_cluster::Consistency;
use covey_features::prediction_log::prediction_records;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_named;
use covey_state::labels::LabelBatch;
use covey_state::monitor::PredictionRecord;
use covey_state::window::WINDOW_MICROS_MAX;
use covey_state::{Key, Timestamp};

/// The earliest and latest possible window start of an outcome, by prediction id.
type Candidates = BTreeMap<String, (Timestamp, Timestamp)>;

/// Sets `outcome_window` for the labels whose outcome is not stored under the current window length.
pub(super) async fn locate_outcomes(
    context: &Context,
    caller: &Caller,
    batch: &mut LabelBatch,
) -> Result<(), Failure> {
    let mut missing = misplaced(context, caller, batch).await?;
    let (Some(first), Some(last)) = (
        missing.values().map(|range| range.0).min(),
        missing.values().map(|range| range.1).max(),
    ) else {
        return Ok(());
    };
    let group = context.groups.group_of_name(&batch.deployment);
    let from = Key::Outcome(batch.deployment.clone(), first, String::new());
    let mut pages = context
        .groups
        .pages(caller, group, (from, same_named), Consistency::Linearizable);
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

/// The labeled predictions that have no outcome under the current window length.
async fn misplaced(context: &Context, caller: &Caller, batch: &LabelBatch) -> Result<Candidates, Failure> {
    let ids: Vec<String> = batch.labels.iter().map(|label| label.id.clone()).collect();
    let records = prediction_records(context, caller, &batch.deployment, &ids).await?;
    let (mut missing, mut keys) = (Candidates::new(), Vec::new());
    for (id, record) in ids.into_iter().zip(records) {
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
    let group = context.groups.group_of_name(&batch.deployment);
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
