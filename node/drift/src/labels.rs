//! Records delayed labels and corrections, and reads the labels that count.

mod classes;
mod corrections;

use std::collections::BTreeMap;

use covey_cluster::Consistency;
use covey_features::prediction_log::{LoggedVersions, prediction_records};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::LABELS_MAX;
use covey_state::monitoring::monitor::PredictionRecord;
use covey_state::monitoring::prediction_log::{LogSample, ServedPrediction};
use covey_state::serving::labels::{
    EffectiveLabel, JoinedLabel, LabelBatch, LabelRule, LabelSource, SubmittedLabel,
};
use covey_state::{ClusterFeature, Command, GroupId, Key, Record, Rejection, RequestId, Timestamp};
use futures::future::{join_all, try_join_all};

use super::{log_routing, window_micros_of};

/// Joins labels to logged predictions, and retains those whose predictions have not arrived yet. An invalid label rejects the
/// whole request. A retry with the same `request_id` has no effect and gets the same response.
pub async fn record_labels(
    context: &Context,
    caller: &Caller,
    request: v1::RecordLabelsRequest,
    request_id: u128,
) -> Result<v1::RecordLabelsReply, Failure> {
    let deployment = request.deployment;
    let correct = request.correct;
    // All corrections of a request are checked before any is applied.
    if correct && request.labels.len() > LABELS_MAX {
        let count = request.labels.len();
        let reason = format!("{count} corrections are more than the {LABELS_MAX} that a request may have");
        return Err(Failure::invalid("labels", reason));
    }
    let labels = classes::resolve(context, caller, &deployment, request.labels).await?;
    let window_micros = window_micros_of(&context.control.current(), &deployment);
    let is_spread = context
        .control
        .current()
        .version()
        .supports(ClusterFeature::SpreadLogs);
    let mut totals = v1::RecordLabelsReply {
        corrected: Some(0),
        ..v1::RecordLabelsReply::default()
    };
    for (part, labels) in (0_u32..).zip(labels.chunks(LABELS_MAX)) {
        let mut batch = LabelBatch {
            deployment: deployment.clone(),
            window_micros,
            labels: labels.to_vec(),
            correct,
        };
        let outputs = if is_spread {
            totals.unsampled += remove_unsampled(context, caller, &mut batch).await?;
            submit(context, caller, batch, request_id, part).await?
        } else {
            vec![submit_to_home(context, caller, batch, RequestId::Unique(request_id, part)).await?]
        };
        for output in outputs {
            add_counts(&mut totals, output)?;
        }
    }
    Ok(totals)
}

/// Sends labels to the groups of their ids, and routes those that a split group rejects again.
async fn submit(
    context: &Context,
    caller: &Caller,
    mut batch: LabelBatch,
    request_id: u128,
    part: u32,
) -> Result<Vec<CommandOutput>, Failure> {
    let mut outputs = Vec::new();
    let mut responded = Vec::new();
    loop {
        let ids: Vec<String> = batch.labels.iter().map(|label| label.id.clone()).collect();
        let groups = log_routing::route(context, caller, &batch.deployment, &ids).await?;
        let mut batches = divide(&batch, &groups);
        if batch.correct {
            let mut checks = Vec::new();
            for (group, batch) in &mut batches {
                checks.push(corrections::prepare(context, caller, *group, batch));
            }
            try_join_all(checks).await?;
        }
        let recipients = Vec::from_iter(batches.keys().copied());
        let mut proposals = Vec::new();
        for (group, batch) in batches {
            let id = command_id(request_id, part, group, &responded);
            proposals.push(
                context
                    .groups
                    .propose(caller, group, id, Command::SubmitLabels(batch)),
            );
        }
        let results = join_all(proposals).await;
        let mut moved = Vec::new();
        for (group, result) in recipients.into_iter().zip(results) {
            match result {
                Ok(applied) => {
                    outputs.push(applied.response);
                    responded.push(group);
                }
                Err(Failure::Rejected(Rejection::Moved(_))) => moved.push(group),
                Err(failure) => return Err(failure),
            }
        }
        let Some(split) = moved.first().copied() else {
            return Ok(outputs);
        };
        let mut is_rejected = groups.into_iter().map(|group| moved.contains(&group));
        batch.labels.retain(|_| is_rejected.next().unwrap_or(false));
        log_routing::await_split(caller, split).await?;
    }
}

/// The request id of a group's labels, which a client's retry repeats. It differs from the ids of earlier cluster versions, from
/// those that a child inherits, and from those of the `responded` groups: an id that expires in a former owner after it was routed
/// may belong to one of them, which would ignore its label.
fn command_id(request_id: u128, part: u32, group: GroupId, responded: &[GroupId]) -> RequestId {
    let earlier = responded.iter().filter(|other| **other == group).count() as u128;
    RequestId::Unique(
        request_id ^ (earlier << 112),
        ((part + 1) << 16) | group.get() as u32,
    )
}

/// Divides a batch, given the group of each label.
fn divide(batch: &LabelBatch, groups: &[GroupId]) -> BTreeMap<GroupId, LabelBatch> {
    let mut batches = BTreeMap::new();
    for (label, group) in batch.labels.iter().zip(groups) {
        let part = batches.entry(*group).or_insert_with(|| LabelBatch {
            deployment: batch.deployment.clone(),
            labels: Vec::new(),
            ..*batch
        });
        part.labels.push(label.clone());
    }
    batches
}

/// Sends labels as cluster versions 1 and 2 do: class names are stored as their indexes, and corrections are rejected.
async fn submit_to_home(
    context: &Context,
    caller: &Caller,
    batch: LabelBatch,
    id: RequestId,
) -> Result<CommandOutput, Failure> {
    let group = context.groups.group_of_name(&batch.deployment);
    let pair = |label: SubmittedLabel| (label.id, label.number);
    let command = if batch.correct {
        Command::SubmitLabels(batch)
    } else {
        Command::RecordLabels {
            deployment: batch.deployment,
            window_micros: batch.window_micros,
            labels: batch.labels.into_iter().map(pair).collect(),
        }
    };
    match context.groups.propose(caller, group, id, command).await {
        Err(Failure::Rejected(rejection)) if log_routing::is_already_spread(&rejection) => Err(
            Failure::unavailable("the prediction log of a cluster that is being upgraded"),
        ),
        result => Ok(result?.response),
    }
}

/// Removes the labels of predictions that `log_sample` leaves out, which would only wait in vain, and returns their number. A
/// prediction that was logged under an earlier setting still gets its label, even if a node has not flushed it yet.
async fn remove_unsampled(
    context: &Context,
    caller: &Caller,
    batch: &mut LabelBatch,
) -> Result<u64, Failure> {
    let catalog = context.control.current();
    let record = catalog.deployments.get(&batch.deployment);
    let now = context.clock.now();
    let Some(sample) = record.and_then(|record| LogSample::of_unflushed(record, now)) else {
        return Ok(0);
    };
    let mut ids: Vec<String> = batch.labels.iter().map(|label| label.id.clone()).collect();
    ids.retain(|id| !sample.may_contain(id));
    let mut records = prediction_records(context, caller, &batch.deployment, &ids)
        .await?
        .into_iter();
    let before = batch.labels.len();
    batch
        .labels
        .retain(|label| sample.may_contain(&label.id) || records.next().flatten().is_some());
    Ok((before - batch.labels.len()) as u64)
}

/// The effective label of each of these predictions, given by id and event time. `None` if a prediction is not mature, has neither
/// a label nor a default, or is not in the log, where no label could have reached it.
/// Ids can be reused, so `is_expected` gets each row's index and must confirm that the logged prediction is that row.
pub async fn mature_labels(
    context: &Context,
    caller: &Caller,
    deployment: &str,
    predictions: &[(String, Timestamp)],
    is_expected: impl Fn(usize, &ServedPrediction) -> bool + Send,
) -> Result<Vec<Option<EffectiveLabel>>, Failure> {
    let rule = label_rule(context, deployment);
    let mature: Vec<usize> = (0..predictions.len())
        .filter(|row| rule.is_mature(predictions[*row].1))
        .collect();
    let ids: Vec<String> = mature.iter().map(|row| predictions[*row].0.clone()).collect();
    let records = prediction_records(context, caller, deployment, &ids).await?;
    let mut labels = vec![None; predictions.len()];
    let mut versions = LoggedVersions::default();
    for (row, record) in mature.into_iter().zip(records) {
        let (id, at) = &predictions[row];
        labels[row] = match record {
            Some(PredictionRecord::Served(prediction)) if !is_expected(row, &prediction) => None,
            Some(PredictionRecord::Served(prediction)) => {
                let classes = versions
                    .load_classes(context, caller, &prediction.version)
                    .await?;
                rule.effective(prediction.label_as_of(u64::MAX), *at, classes)
            }
            Some(PredictionRecord::Waiting(prediction)) => rule.effective(
                None,
                *at,
                versions
                    .load_classes(context, caller, &prediction.version)
                    .await?,
            ),
            Some(PredictionRecord::Labelled) => {
                let label = outcome_label(context, caller, deployment, id, *at).await?;
                label.and_then(|label| rule.effective(Some((&label, LabelSource::Reported)), *at, &[]))
            }
            None => None,
        };
    }
    Ok(labels)
}

/// The deployment's label policy, evaluated now.
pub(crate) fn label_rule(context: &Context, deployment: &str) -> LabelRule {
    let catalog = context.control.current();
    let record = catalog.deployments.get(deployment);
    LabelRule::new(
        record.and_then(|record| record.spec.labels.as_ref()),
        context.clock.now(),
    )
}

/// The label of a prediction from cluster version 1, which only its outcome holds.
async fn outcome_label(
    context: &Context,
    caller: &Caller,
    deployment: &str,
    id: &str,
    at: Timestamp,
) -> Result<Option<JoinedLabel>, Failure> {
    let start = at.floor_to(window_micros_of(&context.control.current(), deployment));
    let key = Key::Outcome(deployment.to_owned(), start, id.to_owned());
    let group = context.groups.group_of_name(deployment);
    let record = context
        .groups
        .get(caller, group, key, Consistency::Linearizable)
        .await?;
    let Some(Record::Outcome(outcome)) = record else {
        return Ok(None);
    };
    Ok(Some(JoinedLabel {
        label: outcome.label,
        log_index: 0,
        class: None,
    }))
}

fn add_counts(totals: &mut v1::RecordLabelsReply, output: CommandOutput) -> Result<(), Failure> {
    let CommandOutput::Labels {
        joined,
        unmatched,
        waiting,
        repeated,
        corrected,
    } = output
    else {
        return Err(Failure::internal(
            "recording labels",
            format!("unexpected response {output:?}"),
        ));
    };
    totals.joined += u64::from(joined);
    totals.unmatched += u64::from(unmatched);
    totals.waiting += u64::from(waiting.unwrap_or_default());
    totals.repeated += u64::from(repeated.unwrap_or_default());
    *totals.corrected.get_or_insert_default() += u64::from(corrected.unwrap_or_default());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_that_are_routed_again_never_get_the_response_to_other_labels() {
        let [parent, child] = [1, 2].map(GroupId::new);
        let first = command_id(7, 0, child, &[]);
        assert_eq!(command_id(7, 0, child, &[parent]), first);
        assert_ne!(command_id(7, 0, child, &[parent, child]), first);
        assert_ne!(command_id(7, 0, parent, &[]), first);
    }
}
