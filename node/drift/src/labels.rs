//! Records delayed labels and corrections, and reads the labels that count.

mod classes;
mod corrections;

use covey_cluster::Consistency;
use covey_features::prediction_log::{VersionClasses, prediction_records};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::labels::{EffectiveLabel, LabelBatch, LabelRule, LabelSource, SubmittedLabel};
use covey_state::monitor::PredictionRecord;
use covey_state::output::CommandOutput;
use covey_state::plan::LABELS_MAX;
use covey_state::prediction_log::{JoinedLabel, ServedPrediction};
use covey_state::{ClusterVersion, Command, Key, Record, RequestId, Timestamp};

use super::window_micros_of;

/// A value that differs after a label of the deployment was joined or corrected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LabelsStamp {
    /// The number of the last change to labels, from cluster version 3.
    change: u64,
    /// The stored outcomes, which count the labels at earlier cluster versions.
    outcomes: u64,
}

/// Joins labels to logged predictions, and retains those whose predictions have not arrived yet. An invalid label rejects the
/// whole request. A retry with the same `request_id` has no effect and gets the same response.
pub async fn record_labels(
    context: &Context,
    caller: &Caller,
    request: v1::RecordLabelsRequest,
    request_id: u128,
) -> Result<v1::RecordLabelsReply, Failure> {
    let (deployment, correct) = (request.deployment, request.correct);
    // Only the state machine can reject a correction, so the corrections of a request must fit into one command.
    if correct && request.labels.len() > LABELS_MAX {
        let count = request.labels.len();
        let reason = format!("{count} corrections are more than the {LABELS_MAX} that a request may have");
        return Err(Failure::invalid("labels", reason));
    }
    let labels = classes::resolve(context, caller, &deployment, request.labels).await?;
    let window_micros = window_micros_of(&context.control.current(), &deployment);
    let group = context.groups.group_of_name(&deployment);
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
        if correct {
            corrections::locate_outcomes(context, caller, &mut batch).await?;
        }
        let command = command(batch, context.control.current().version());
        let id = RequestId::Unique(request_id, part);
        let applied = context.groups.propose(caller, group, id, command).await?;
        add_counts(&mut totals, applied.response)?;
    }
    Ok(totals)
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
    let (mut labels, mut classes) = (vec![None; predictions.len()], VersionClasses::default());
    for (row, record) in mature.into_iter().zip(records) {
        let (id, at) = &predictions[row];
        labels[row] = match record {
            Some(PredictionRecord::Served(prediction)) if !is_expected(row, &prediction) => None,
            Some(PredictionRecord::Served(prediction)) => {
                let classes = classes.load(context, caller, &prediction.version).await?;
                rule.effective(prediction.label_as_of(u64::MAX), *at, classes)
            }
            Some(PredictionRecord::Waiting(prediction)) => rule.effective(
                None,
                *at,
                classes.load(context, caller, &prediction.version).await?,
            ),
            Some(PredictionRecord::Labelled) => {
                let label = outcome_label(context, caller, deployment, (id, *at)).await?;
                label.and_then(|label| rule.effective(Some((&label, LabelSource::Reported)), *at, &[]))
            }
            None => None,
        };
    }
    Ok(labels)
}

/// The current stamp of a deployment's labels. It takes one read.
pub async fn labels_stamp(
    context: &Context,
    caller: &Caller,
    deployment: &str,
) -> Result<LabelsStamp, Failure> {
    let mut keys = vec![Key::DriftBook(deployment.to_owned())];
    // Older nodes cannot decode this key.
    if context.control.current().version() >= ClusterVersion::V3 {
        keys.push(Key::LogChanges(deployment.to_owned()));
    }
    let group = context.groups.group_of_name(deployment);
    let records = context
        .groups
        .get_many(caller, group, keys, Consistency::Linearizable)
        .await?;
    let mut stamp = LabelsStamp::default();
    for record in records.into_iter().flatten() {
        match record {
            Record::DriftBook(summary) => stamp.outcomes = summary.outcomes,
            Record::LogChanges(changes) => stamp.change = changes.newest.labels,
            _ => {}
        }
    }
    Ok(stamp)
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
    (id, at): (&String, Timestamp),
) -> Result<Option<JoinedLabel>, Failure> {
    let start = at.floor_to(window_micros_of(&context.control.current(), deployment));
    let key = Key::Outcome(deployment.to_owned(), start, id.clone());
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

/// The command for a batch. Before cluster version 3, class names are stored as their indexes, and corrections are rejected.
fn command(batch: LabelBatch, version: ClusterVersion) -> Command {
    let has_names = batch.labels.iter().any(|label| label.class.is_some());
    if batch.correct || has_names && version >= ClusterVersion::V3 {
        return Command::SubmitLabels(batch);
    }
    let pair = |label: SubmittedLabel| (label.id, label.number);
    Command::RecordLabels {
        deployment: batch.deployment,
        window_micros: batch.window_micros,
        labels: batch.labels.into_iter().map(pair).collect(),
    }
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
