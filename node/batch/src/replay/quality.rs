//! Compares both sides of a replay on its labeled decisions, with the paired test of pipeline gates. Pure.

use std::collections::BTreeSet;

use covey_drift::ModelTask;
use covey_ml::Output as Task;
use covey_ml::comparison::{Criterion, Looks};
use covey_ml::quality::{Direction, Metric, Sample};
use covey_proto::v1::replay_report::Quality;
use covey_state::example_hash::ExampleHash;

use super::partition::{Labeled, Transitions};

/// The most labeled decisions that are compared. More are sampled by their IDs.
const LABELED_MAX: usize = 200_000;
/// The most decision values whose shares are compared.
const SHARES_MAX: usize = 6;

/// A sample of the labeled decisions.
#[derive(Default)]
pub(super) struct LabeledSample {
    rows: Vec<Labeled>,
    /// The number of times that the sample was halved.
    halvings: u32,
}

impl LabeledSample {
    pub(super) fn extend(&mut self, rows: Vec<Labeled>) {
        self.rows.extend(rows);
        loop {
            let halvings = self.halvings;
            self.rows.retain(|it| it.id.trailing_zeros() >= halvings);
            if self.rows.len() <= LABELED_MAX {
                return;
            }
            self.halvings += 1;
        }
    }

    /// The metrics of the scores, if any differs. A metric that these labels do not define is left out.
    pub(super) fn of_scores(&self, task: &ModelTask) -> Vec<Quality> {
        let metrics = match task.output {
            _ if self
                .rows
                .iter()
                .all(|it| it.scores.0.to_bits() == it.scores.1.to_bits()) =>
            {
                Vec::new()
            }
            Task::Probability => vec![Metric::Auc, Metric::AveragePrecision, Metric::LogLoss],
            Task::Number => vec![Metric::Mae, Metric::Rmse],
            other => Metric::defaults(other),
        };
        let rows: Vec<&Labeled> = self.rows.iter().collect();
        let labels: Vec<f64> = rows.iter().map(|it| it.label).collect();
        let scores: Vec<_> = rows.iter().map(|it| it.scores).collect();
        let each = metrics
            .into_iter()
            .map(|metric| compare(metric, task, &rows, &labels, &scores));
        each.flatten().collect()
    }

    /// The mean cost per decision.
    pub(super) fn of_costs(&self) -> Option<Quality> {
        let (rows, costs): (Vec<&Labeled>, Vec<_>) =
            self.rows.iter().filter_map(|it| Some((it, it.costs?))).unzip();
        mean("cost".to_owned(), &rows, &costs)
    }

    /// For each decision that a change enters or leaves, its share among the positives and among the negatives.
    pub(super) fn of_decisions(&self, transitions: &Transitions) -> Vec<Quality> {
        let mut changed: Vec<_> = transitions.iter().filter(|(_, cell)| cell.is_changed).collect();
        changed.sort_by_key(|(_, cell)| std::cmp::Reverse(cell.decisions));
        let mut seen = BTreeSet::new();
        let names = changed
            .into_iter()
            .flat_map(|((before, after), _)| [before, after]);
        let names: Vec<&String> = names.filter(|name| seen.insert(*name)).take(SHARES_MAX).collect();
        let mut found = Vec::new();
        for (class, label) in [("positives", 1.0_f64), ("negatives", 0.0)] {
            let rows: Vec<&Labeled> = self
                .rows
                .iter()
                .filter(|it| it.label.to_bits() == label.to_bits())
                .collect();
            for name in &names {
                let hash = ExampleHash::default().with_text(name).get();
                let indicator = |decision: u64| f64::from(u8::from(decision == hash));
                let values: Vec<_> = rows
                    .iter()
                    .map(|it| (indicator(it.decisions.0), indicator(it.decisions.1)))
                    .collect();
                found.extend(mean(format!("{class} with {name}"), &rows, &values));
            }
        }
        found
    }
}

/// Compares the means of paired values, as their mean absolute errors against the lowest one.
fn mean(metric: String, rows: &[&Labeled], values: &[(f64, f64)]) -> Option<Quality> {
    let lowest = values
        .iter()
        .map(|(before, after)| before.min(*after))
        .reduce(f64::min)?;
    let compared = compare(
        Metric::Mae,
        &ModelTask::plain(Task::Number),
        rows,
        &vec![lowest; rows.len()],
        values,
    )?;
    Some(Quality {
        metric,
        before: compared.before + lowest,
        after: compared.after + lowest,
        ..compared
    })
}

fn compare(
    metric: Metric,
    task: &ModelTask,
    rows: &[&Labeled],
    labels: &[f64],
    values: &[(f64, f64)],
) -> Option<Quality> {
    let entities: Vec<u64> = rows.iter().flat_map(|it| it.entities).collect();
    let times: Vec<i64> = rows.iter().map(|it| it.at.micros()).collect();
    let (before, after): (Vec<f64>, Vec<f64>) = values.iter().copied().unzip();
    let sample = |predictions| Sample {
        entities: &entities,
        times: &times,
        classes: &task.classes,
        ..Sample::new(task.output, labels, predictions)
    };
    let criterion = Criterion {
        metric,
        tolerance: 0.0,
        looks: Looks::Once,
        days_min: 0,
    };
    let result = criterion.paired(&sample(&after), &sample(&before)).ok()?;
    // The bounds are those of the improvement.
    let (lower, upper) = match criterion.metric.direction() {
        Direction::Higher => (result.lower, result.upper),
        Direction::Lower | Direction::Zero => (-result.upper, -result.lower),
    };
    Some(Quality {
        metric: criterion.metric.to_string(),
        before: result.baseline,
        after: result.candidate,
        lower,
        upper,
        labels: result.rows,
    })
}
