//! Delayed labels, and the prediction quality computed from them.

use std::collections::BTreeMap;

use covey_cluster::Consistency;
use covey_ml::metrics;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_named;
use covey_state::monitor::Outcome;
use covey_state::output::CommandOutput;
use covey_state::plan::LABELS_MAX;
use covey_state::registry::VersionId;
use covey_state::{Command, Key, Record, RequestId, Timestamp};

use super::window_micros_of;

/// Outcomes per page. All stored outcomes are read; the state machine limits their number.
const PAGE_SIZE: usize = 10_000;

/// Joins labels to logged predictions, and retains those whose predictions have not arrived yet. Returns both counts. A retry
/// with the same `request_id` has no effect and gets the same response.
pub async fn record_labels(
    context: &Context,
    caller: &Caller,
    deployment: &str,
    labels: Vec<(String, f64)>,
    request_id: u128,
) -> Result<v1::RecordLabelsReply, Failure> {
    let window_micros = window_micros_of(&context.control.current(), deployment);
    let group = context.groups.group_of_name(deployment);
    let mut totals = v1::RecordLabelsReply::default();
    for (part, labels) in (0_u32..).zip(labels.chunks(LABELS_MAX)) {
        let (deployment, labels) = (deployment.to_owned(), labels.to_vec());
        let command = Command::RecordLabels {
            deployment,
            window_micros,
            labels,
        };
        let response = context
            .groups
            .propose(caller, group, RequestId::Unique(request_id, part), command)
            .await?;
        let CommandOutput::Labels {
            joined,
            unmatched,
            waiting,
            repeated,
        } = response.response
        else {
            let found = format!("unexpected response {:?}", response.response);
            return Err(Failure::internal("recording labels", found));
        };
        totals.joined += u64::from(joined);
        totals.unmatched += u64::from(unmatched);
        totals.waiting += u64::from(waiting.unwrap_or_default());
        totals.repeated += u64::from(repeated.unwrap_or_default());
    }
    Ok(totals)
}

/// Quality per window and version, oldest first, from every labeled prediction.
pub async fn performance(
    context: &Context,
    caller: &Caller,
    deployment: &str,
) -> Result<Vec<v1::Performance>, Failure> {
    performance_since(context, caller, deployment, Timestamp::MIN).await
}

/// Quality in the two newest labeled windows since `since`. The newest may have only a few labels so far.
pub async fn newest_performance(
    context: &Context,
    caller: &Caller,
    deployment: &str,
    since: Timestamp,
) -> Result<Vec<v1::Performance>, Failure> {
    let group = context.groups.group_of_name(deployment);
    let (mut before, mut newest, mut from) = (since, since, since);
    loop {
        let key = Key::Outcome(deployment.to_owned(), from, String::new());
        let consistency = Consistency::Linearizable;
        let next = context
            .groups
            .scan(caller, group, key, same_named, 1, consistency)
            .await?;
        let Some((Key::Outcome(_, start, _), _)) = next.into_iter().next() else {
            return performance_since(context, caller, deployment, before).await;
        };
        (before, newest, from) = (newest, start, start.plus_micros(1));
    }
}

/// Quality in the windows that begin at `since` or later.
async fn performance_since(
    context: &Context,
    caller: &Caller,
    deployment: &str,
    since: Timestamp,
) -> Result<Vec<v1::Performance>, Failure> {
    let group = context.groups.group_of_name(deployment);
    let mut windows: BTreeMap<(Timestamp, VersionId), LabeledScores> = BTreeMap::new();
    let mut from = Key::Outcome(deployment.to_owned(), since, String::new());
    loop {
        let page = context
            .groups
            .scan(
                caller,
                group,
                from.clone(),
                same_named,
                PAGE_SIZE,
                Consistency::Linearizable,
            )
            .await?;
        let is_last = page.len() < PAGE_SIZE;
        for (key, record) in page {
            let (Key::Outcome(name, start, id), Record::Outcome(outcome)) = (key, record) else {
                continue;
            };
            windows
                .entry((start, outcome.version.clone()))
                .or_default()
                .push(&outcome);
            // The next page begins right after the last key of this one.
            from = Key::Outcome(name, start, id + "\0");
        }
        if is_last {
            break;
        }
    }
    let measure = move || {
        windows
            .into_iter()
            .map(|(window, rows)| rows.measure(window))
            .collect()
    };
    Ok(context.compute.run(measure).await)
}

/// Labels and their predicted scores.
#[derive(Default)]
struct LabeledScores {
    labels: Vec<f64>,
    scores: Vec<f64>,
}

impl LabeledScores {
    fn push(&mut self, outcome: &Outcome) {
        self.labels.push(outcome.label);
        self.scores.push(outcome.score);
    }

    fn measure(&self, (start, version): (Timestamp, VersionId)) -> v1::Performance {
        // The AUC is undefined if there is only one class, and the log loss if a score is not a probability.
        let auc = metrics::auc(&self.labels, &self.scores).unwrap_or(f64::NAN);
        let are_probabilities = self.scores.iter().all(|score| (0.0..=1.0).contains(score));
        let log_loss = metrics::log_loss(&self.labels, &self.scores)
            .ok()
            .filter(|_| are_probabilities);
        v1::Performance {
            window_start_micros: start.micros(),
            version: version.number,
            model: version.model,
            labels: self.labels.len() as u64,
            auc,
            log_loss: log_loss.unwrap_or(f64::NAN),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(outcomes: &[(f64, f64)]) -> LabeledScores {
        let mut rows = LabeledScores::default();
        for (score, label) in outcomes {
            rows.push(&Outcome {
                version: VersionId::default(),
                score: *score,
                label: *label,
            });
        }
        rows
    }

    #[test]
    fn quality_is_exact_and_nan_where_undefined() {
        let version = VersionId {
            model: "m".to_owned(),
            number: 2,
        };
        let window = (Timestamp::from_micros(7), version);
        let good = rows(&[(0.1, 0.0), (0.4, 0.0), (0.35, 1.0), (0.8, 1.0)]).measure(window.clone());
        assert_eq!(
            (good.auc, good.labels, good.version, good.window_start_micros),
            (0.75, 4, 2, 7)
        );
        assert!((good.log_loss - 0.472_287_9).abs() < 1e-6, "{}", good.log_loss);
        assert!(
            rows(&[(0.1, 1.0), (0.2, 1.0)])
                .measure(window.clone())
                .auc
                .is_nan()
        );
        assert!(rows(&[(17.0, 1.0)]).measure(window).log_loss.is_nan());
    }
}
