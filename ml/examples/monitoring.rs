//! Runs the node's rollout comparison and AUC estimate on recorded scores, for `make monitoring-bench`.
//!
//! Reads one [`Request`] as JSON from standard input, and prints a JSON array with one result per trial or window.

use std::collections::BTreeMap;
use std::ops::Range;

use covey_ml::comparison::{Criterion, Looks, Outcome};
use covey_ml::quality::{Calibrator, Metric, Sample};
use covey_ml::{Error, Output};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Rollouts {
        rows: Rows,
        limit: f64,
        days_min: u32,
        trials: Vec<Trial>,
    },
    /// Calibrates on the rows' `held_out_score`, and estimates the AUC of each window of scores.
    Estimates { rows: Rows, windows: Vec<Vec<f64>> },
}

/// Labeled rows in time order, with the scores of each model.
#[derive(Deserialize)]
struct Rows {
    labels: Vec<f64>,
    entities: Vec<u64>,
    times: Vec<i64>,
    scores: BTreeMap<String, Vec<f64>>,
}

/// A rollout that begins at the row `start`, and is checked before each of the rows `ends`.
#[derive(Deserialize)]
struct Trial {
    baseline: String,
    candidate: String,
    start: usize,
    ends: Vec<usize>,
}

impl Rows {
    fn sample(&self, model: &str, range: Range<usize>) -> Sample<'_> {
        let labels = &self.labels[range.clone()];
        let scores = &self.scores[model][range.clone()];
        Sample {
            entities: &self.entities[range.clone()],
            times: &self.times[range],
            ..Sample::new(Output::Probability, labels, scores)
        }
    }
}

impl Trial {
    /// The first pass or fail, and the row before which it was reached.
    fn decide(&self, criterion: &Criterion, rows: &Rows) -> Result<Value, Error> {
        for &end in &self.ends {
            let candidate = rows.sample(&self.candidate, self.start..end);
            let baseline = rows.sample(&self.baseline, self.start..end);
            let outcome = match criterion.paired(&candidate, &baseline).map(|it| it.outcome) {
                Ok(Outcome::Pass) => "pass",
                Ok(Outcome::Fail) => "fail",
                Ok(Outcome::Insufficient) | Err(Error::TooFew { .. }) => continue,
                Err(error) => return Err(error),
            };
            return Ok(json!({ "outcome": outcome, "end": end }));
        }
        Ok(json!({ "outcome": "insufficient", "end": self.ends.last() }))
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let request: Request = serde_json::from_reader(std::io::stdin().lock())?;
    let mut results = Vec::new();
    match request {
        Request::Rollouts {
            rows,
            limit,
            days_min,
            trials,
        } => {
            let criterion = Criterion {
                metric: Metric::Auc,
                tolerance: limit,
                looks: Looks::Repeated,
                days_min,
            };
            for trial in trials {
                results.push(trial.decide(&criterion, &rows)?);
            }
        }
        Request::Estimates { rows, windows } => {
            let calibrator = Calibrator::of(&rows.sample("held_out_score", 0..rows.labels.len()))?;
            for scores in windows {
                results.push(match calibrator.estimate(&Metric::Auc, &scores) {
                    Ok(it) => json!({ "auc": it.value, "lower": it.lower, "upper": it.upper }),
                    Err(error) => json!({ "error": error.to_string() }),
                });
            }
        }
    }
    println!("{}", Value::Array(results));
    Ok(())
}
