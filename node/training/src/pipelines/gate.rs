//! The gate: decides whether a candidate is shown to be sufficiently better than the champion. Pure.

use covey_ml::comparison::{Criterion, retests};
use covey_ml::quality::{Metric, Sample};
use covey_ml::{Error, Output};
use covey_registry::comparison::record;
use covey_state::jobs::pipeline::Pipeline;
use covey_state::serving::comparison::{Comparison, Outcome};

use crate::quality::scored_rows::ScoredRows;

/// The gate's decision.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Decision {
    /// The metrics of candidate and champion. Without a champion, its metric is 0.
    pub(super) evidence: (f64, f64),
    /// `None` without a champion.
    pub(super) comparison: Option<Comparison>,
}

impl Decision {
    /// Whether the candidate gets the alias.
    pub(super) fn promotes(&self) -> bool {
        self.comparison
            .as_ref()
            .is_none_or(|comparison| comparison.outcome == Outcome::Pass)
    }
}

/// Compares candidate and champion on the same rows. Without a champion the candidate wins. If the metric cannot be computed, the
/// error gives the reason. `look` counts the tests of this candidate, from 1.
pub(super) fn decide(
    pipeline: &Pipeline,
    look: u32,
    candidate: &ScoredRows,
    champion: Option<&ScoredRows>,
) -> Result<Decision, String> {
    let name = pipeline.gate_metric.as_str();
    let metric = name.parse::<Metric>().map_err(|error| error.to_string())?;
    let is_binary = candidate.output == Output::Probability && !metric.needs_queries();
    let is_invalid = |label: &&f64| is_binary && ![0.0, 1.0].contains(*label);
    if let Some(label) = candidate.labels.iter().find(is_invalid) {
        return Err(format!(
            "the hold-out set has the label {label}, which is not a class of the model"
        ));
    }
    let undefined = |error: Error| undefined_metric_reason(name, &candidate.labels, &error);
    let Some(champion) = champion else {
        return Ok(Decision {
            evidence: (metric.value(&candidate.sample()).map_err(undefined)?, 0.0),
            comparison: None,
        });
    };
    // An imported version has no query column, and both must be measured on the same queries.
    let queries = if candidate.queries.is_empty() {
        champion.queries.as_slice()
    } else {
        candidate.queries.as_slice()
    };
    let new = Sample {
        queries,
        ..candidate.sample()
    };
    let old = Sample {
        queries,
        ..champion.sample()
    };
    let criterion = Criterion {
        metric,
        tolerance: -pipeline.gate_margin,
        looks: retests::test_for(look),
        days_min: pipeline.gate_days_min.unwrap_or(0),
    };
    let result = criterion.paired(&new, &old).map_err(undefined)?;
    Ok(Decision {
        evidence: (result.candidate, result.baseline),
        comparison: Some(record(name, &criterion, &result)),
    })
}

/// Why the gate's outcome does not depend on the models, if that is so.
pub fn ineffective_margin(pipeline: &Pipeline) -> Option<String> {
    let name = &pipeline.gate_metric;
    let margin = pipeline.gate_margin;
    let (lowest, highest) = name.parse::<Metric>().ok()?.range();
    let outcome = if margin > 0.0 { "no" } else { "every" };
    (margin.abs() >= highest - lowest).then(|| {
        format!("with {margin}, {outcome} candidate beats the champion, because `{name}` is between {lowest} and {highest}")
    })
}

fn undefined_metric_reason(metric: &str, labels: &[f64], error: &Error) -> String {
    let is_single_class = |class: &f64| !labels.is_empty() && labels.iter().all(|label| label == class);
    match ([0.0, 1.0].into_iter().find(is_single_class), error) {
        (Some(class), Error::TooFew { .. }) => format!(
            "the hold-out set has one class only: all its {} rows have the label {class}, and `{metric}` needs both; the \
             alias is unchanged, and a run as of a later time can start immediately",
            labels.len()
        ),
        _ => format!("`{metric}` is undefined for this model on the hold-out set: {error}"),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::training_data::row_origins::RowOrigins;

    /// A pipeline with this gate.
    pub(in crate::pipelines) fn pipeline(gate_metric: &str, gate_margin: f64) -> Pipeline {
        Pipeline {
            name: "retrain".to_owned(),
            model: "delay".to_owned(),
            alias: "champion".to_owned(),
            dataset: "flights".to_owned(),
            lookback_micros: None,
            algorithm: "logistic_regression".to_owned(),
            parameters: BTreeMap::new(),
            seed: 1,
            exclude: Vec::new(),
            holdout_micros: 100,
            gate_metric: gate_metric.to_owned(),
            gate_margin,
            gate_days_min: None,
            cooldown_micros: 0,
            text_parameters: BTreeMap::new(),
            schedule: None,
            run: None,
            label_maturity_micros: None,
            predict: None,
            paused: false,
            skip_faults: false,
            owner: None,
            deployment: None,
            champion_features: false,
            incarnation: None,
        }
    }

    /// Alternating labels, in queries of two rows. The predictions are right, except for every `wrong`-th query.
    fn scored(output: Output, rows: u64, wrong: u64) -> ScoredRows {
        let predict = |row: u64| if (row % 2 == 1) != (row / 2).is_multiple_of(wrong) { 0.9 } else { 0.1 };
        ScoredRows {
            output,
            labels: (0..rows).map(|row| (row % 2) as f64).collect(),
            predictions: (0..rows).map(predict).collect(),
            probabilities: Vec::new(),
            queries: (0..rows).map(|row| row / 2).collect(),
            classes: Vec::new(),
            origins: RowOrigins::default(),
        }
    }

    fn outcome(metric: &str, margin: f64, candidate: &ScoredRows, champion: &ScoredRows) -> Outcome {
        let decision = decide(&pipeline(metric, margin), 1, candidate, Some(champion)).unwrap();
        let outcome = decision.comparison.as_ref().unwrap().outcome;
        assert_eq!(decision.promotes(), outcome == Outcome::Pass);
        outcome
    }

    #[test]
    fn a_clearly_better_model_passes_and_a_clearly_worse_one_fails() {
        let binary = ["auc", "log_loss", "macro_f1", "recall_at_0.8"].map(|name| (Output::Probability, name));
        let numeric = ["rmse", "r2", "pinball_at_0.9", "ndcg"].map(|name| (Output::Number, name));
        for (output, metric) in binary.into_iter().chain(numeric) {
            let good = scored(output, 2_000, 20);
            let bad = scored(output, 2_000, 4);
            assert_eq!(outcome(metric, 0.01, &good, &bad), Outcome::Pass, "{metric}");
            assert_eq!(outcome(metric, 0.0, &bad, &good), Outcome::Fail, "{metric}");
        }
    }

    #[test]
    fn the_margin_is_the_required_improvement() {
        // Their AUCs are 0.95 and 0.75.
        let [good, bad] = [20, 4].map(|wrong| scored(Output::Probability, 2_000, wrong));
        assert_eq!(outcome("auc", 0.3, &good, &bad), Outcome::Fail);
        assert_eq!(outcome("auc", -0.3, &bad, &good), Outcome::Pass);
    }

    #[test]
    fn a_copy_or_a_small_holdout_set_is_insufficient_evidence() {
        let [good, bad] = [20, 6].map(|wrong| scored(Output::Probability, 24, wrong));
        assert_eq!(outcome("auc", 0.0, &good, &bad), Outcome::Insufficient);
        let copy = scored(Output::Probability, 2_000, 20);
        assert_eq!(outcome("auc", 0.0, &copy, &copy), Outcome::Insufficient);
    }

    #[test]
    fn a_champion_without_a_query_column_is_ranked_on_the_queries_of_the_candidate() {
        let imported = ScoredRows {
            queries: Vec::new(),
            ..scored(Output::Number, 2_000, 4)
        };
        assert_eq!(
            outcome("ndcg", 0.0, &scored(Output::Number, 2_000, 20), &imported),
            Outcome::Pass
        );
        let reason = decide(&pipeline("ndcg", 0.0), 1, &imported, None).unwrap_err();
        assert!(reason.contains("no query column"), "{reason}");
    }

    #[test]
    fn the_first_candidate_wins_and_an_undefined_metric_is_an_error() {
        let rows = scored(Output::Probability, 8, 4);
        let first = decide(&pipeline("auc", 0.5), 1, &rows, None).unwrap();
        assert_eq!((first.promotes(), first.evidence), (true, (0.75, 0.0)));
        assert!(decide(&pipeline("rmse", 0.5), 1, &rows, None).is_err());
    }

    #[test]
    fn a_margin_beyond_the_range_of_the_metric_is_reported() {
        let reason = |metric, margin| ineffective_margin(&pipeline(metric, margin));
        assert!(reason("auc", 2.0).unwrap().contains("no candidate"));
        assert!(reason("auc", -1.0).unwrap().contains("every candidate"));
        assert_eq!((reason("auc", -0.5), reason("rmse", 2.0)), (None, None));
    }

    #[test]
    fn invalid_binary_labels_are_an_error() {
        let mut rows = scored(Output::Probability, 84, 4);
        rows.labels[0] = -1.0;
        let reason = decide(&pipeline("precision", 0.0), 1, &rows, None).unwrap_err();
        assert!(reason.contains("the label -1,"), "{reason}");
    }

    #[test]
    fn single_class_holdout_is_reported() {
        let one_class = ScoredRows {
            labels: vec![0.0; 84],
            ..scored(Output::Probability, 84, 4)
        };
        let reason = decide(&pipeline("auc", 0.0), 1, &one_class, None).unwrap_err();
        assert!(
            reason.contains("one class only: all its 84 rows have the label 0,"),
            "{reason}"
        );
        assert!(decide(&pipeline("log_loss", 0.0), 1, &one_class, None).is_ok());
    }
}
