//! The gate: decides whether a candidate is sufficiently better than the champion. Pure.

use std::collections::BTreeMap;

use covey_state::pipeline::{GATE_METRICS, Pipeline};

/// The decision, with the metrics of both models. Without a champion, its metric is 0.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Outcome {
    pub(super) promote: bool,
    pub(super) evidence: (f64, f64),
}

/// Compares the metrics of candidate and champion on the same rows. Without a champion the candidate wins. If the rows do not
/// allow a decision, the error gives the reason.
pub(super) fn decide(
    pipeline: &Pipeline,
    candidate: &BTreeMap<String, f64>,
    champion: Option<&BTreeMap<String, f64>>,
) -> Result<Outcome, String> {
    let metric = pipeline.gate_metric.as_str();
    let measured = |metrics: &BTreeMap<String, f64>| {
        let value = metrics.get(metric).copied();
        value.ok_or_else(|| undefined_metric_reason(metric, metrics))
    };
    let candidate = measured(candidate)?;
    let Some(champion) = champion else {
        return Ok(Outcome {
            promote: true,
            evidence: (candidate, 0.0),
        });
    };
    let champion = measured(champion)?;
    let lower_is_better = GATE_METRICS.iter().any(|(name, less)| *name == metric && *less);
    let improvement = if lower_is_better {
        champion - candidate
    } else {
        candidate - champion
    };
    Ok(Outcome {
        promote: improvement >= pipeline.gate_margin,
        evidence: (candidate, champion),
    })
}

fn undefined_metric_reason(metric: &str, metrics: &BTreeMap<String, f64>) -> String {
    let get = |name: &str| metrics.get(name).copied();
    match (get("positive_share"), get("rows")) {
        (Some(share), Some(rows)) if share == 0.0 || share == 1.0 => format!(
            "the hold-out set has one class only: all its {rows} rows have the label {share}, and `{metric}` needs both; the \
             alias is unchanged, and a run as of a later time can start immediately"
        ),
        _ => format!("`{metric}` is undefined for this model on the hold-out set"),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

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
            cooldown_micros: 0,
            text_parameters: BTreeMap::new(),
            schedule: None,
            run: None,
        }
    }

    fn metrics(auc: f64, log_loss: f64) -> BTreeMap<String, f64> {
        [("auc".to_owned(), auc), ("log_loss".to_owned(), log_loss)].into()
    }

    fn promotes(metric: &str, margin: f64, candidate: (f64, f64), champion: (f64, f64)) -> bool {
        let [candidate, champion] = [candidate, champion].map(|(auc, loss)| metrics(auc, loss));
        decide(&pipeline(metric, margin), &candidate, Some(&champion))
            .unwrap()
            .promote
    }

    #[test]
    fn higher_auc_and_lower_loss_are_better() {
        assert!(promotes("auc", 0.01, (0.75, 0.9), (0.72, 0.1)));
        assert!(!promotes("auc", 0.05, (0.75, 0.1), (0.72, 0.9)));
        assert!(promotes("log_loss", 0.01, (0.1, 0.40), (0.9, 0.45)));
        assert!(!promotes("log_loss", 0.0, (0.9, 0.46), (0.1, 0.45)));
    }

    #[test]
    fn a_regression_is_better_with_smaller_errors() {
        let errors = |rmse: f64| [("rmse".to_owned(), rmse), ("r2".to_owned(), -rmse)].into();
        for metric in ["rmse", "r2"] {
            let promotes = |candidate, champion| {
                let outcome = decide(
                    &pipeline(metric, 0.1),
                    &errors(candidate),
                    Some(&errors(champion)),
                );
                outcome.unwrap().promote
            };
            assert!(promotes(3.0, 4.0) && !promotes(4.0, 3.0), "{metric}");
        }
    }

    #[test]
    fn a_negative_margin_tolerates_a_loss() {
        assert!(promotes("auc", -0.05, (0.70, 0.0), (0.72, 0.0)));
    }

    #[test]
    fn the_first_candidate_wins_and_an_undefined_metric_is_an_error() {
        let first = decide(&pipeline("auc", 0.5), &metrics(0.6, 0.6), None).unwrap();
        assert_eq!(
            first,
            Outcome {
                promote: true,
                evidence: (0.6, 0.0)
            }
        );
        assert!(decide(&pipeline("auc", 0.5), &BTreeMap::new(), None).is_err());
    }

    #[test]
    fn single_class_holdout_is_reported() {
        let one_class = [("positive_share", 0.0), ("rows", 84.0), ("log_loss", 0.1)];
        let one_class = one_class.map(|(name, value)| (name.to_owned(), value)).into();
        let reason = decide(&pipeline("auc", 0.0), &one_class, None).unwrap_err();
        assert!(
            reason.contains("one class only: all its 84 rows have the label 0,"),
            "{reason}"
        );
        assert!(decide(&pipeline("log_loss", 0.0), &one_class, None).is_ok());
    }
}
