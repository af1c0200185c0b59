//! Checks the demo's guarantees and reports each violation with its value.

use anyhow::{Result, bail};

use super::report::{Report, mean};
use super::tally::FIRST_MONTH;

/// The minimum number of served vectors that must be compared.
const VECTORS_MIN: u64 = 10_000;
/// The minimum AUC in any month.
const AUC_MIN: f64 = 0.65;
/// The minimum mean AUC gain from window features.
const WINDOW_GAIN_MIN: f64 = 0.03;
/// The number of nodes at the end: three, plus one that joined, minus one that was removed.
const NODES: usize = 3;

/// Returns an error that lists all violations, if there are any.
pub(super) fn check(report: &Report) -> Result<()> {
    let violations: Vec<String> = [counts(report), events(report), quality(report)]
        .into_iter()
        .flatten()
        .collect();
    if !violations.is_empty() {
        bail!("the demo found {}", violations.join("; "));
    }
    Ok(())
}

/// Checks the counts: those that must be zero, and those that must be large enough.
fn counts(report: &Report) -> Vec<String> {
    let mut violations: Vec<String> = [
        ("lost writes", report.lost_writes),
        ("duplicated writes", report.duplicated_writes),
        ("values that differ from the input", report.wrong_values),
        ("prediction errors", report.prediction_errors),
        (
            "values served differently than in training",
            report.served_values_different,
        ),
    ]
    .into_iter()
    .filter(|(_, count)| *count > 0)
    .map(|(label, count)| format!("{count} {label}"))
    .collect();
    for (label, count, min) in [
        (
            "served vectors compared",
            report.served_vectors_compared,
            VECTORS_MIN,
        ),
        ("values recounted", report.recounted_values, 1),
        ("predictions", report.predictions, 1),
        ("labels joined", report.labels_joined, 1),
    ] {
        if count < min {
            violations.push(format!("{count} {label}, expected at least {min}"));
        }
    }
    if report.rows_accepted + report.rows_rejected != report.rows_offered {
        let accounted = report.rows_accepted + report.rows_rejected;
        violations.push(format!(
            "{accounted} of {} rows accounted for",
            report.rows_offered
        ));
    }
    violations
}

/// Checks that all events have happened.
fn events(report: &Report) -> Vec<String> {
    let mut violations = Vec::new();
    if report.nodes_at_end != NODES {
        violations.push(format!(
            "{} nodes at the end, expected {NODES}",
            report.nodes_at_end
        ));
    }
    for (label, happened) in [
        ("write after the kill", report.failover_ms > 0.0),
        ("fourth node that is up to date", report.join_catchup_ms > 0.0),
        ("drift alert", report.drift_alerts > 0),
        ("retraining", report.retrains > 0),
        ("digest of the model", report.model_sha256.len() == 64),
    ] {
        if !happened {
            violations.push(format!("no {label}"));
        }
    }
    violations
}

/// Checks the quality of the models.
fn quality(report: &Report) -> Vec<String> {
    let months = (FIRST_MONTH..=report.period.last_month()).count();
    let mut violations = Vec::new();
    for (model, by_month) in [
        ("retrained", &report.auc_by_month),
        ("never retrained", &report.auc_by_month_no_retrain),
        ("boosted trees", &report.auc_by_month_boosted),
        ("XGBoost", &report.auc_by_month_xgboost),
        ("LightGBM", &report.auc_by_month_lightgbm),
    ] {
        if by_month.len() != months {
            violations.push(format!(
                "{} months for the {model} model, expected {months}",
                by_month.len()
            ));
        }
        for (month, auc) in by_month.iter().filter(|(_, auc)| auc.is_nan() || **auc < AUC_MIN) {
            violations.push(format!(
                "an AUC of {auc:.4} in month {month} for the {model} model, below {AUC_MIN}"
            ));
        }
    }
    let windows = mean(&report.auc_by_month_no_retrain) - mean(&report.auc_by_month_no_windows);
    if windows.is_nan() || windows < WINDOW_GAIN_MIN {
        violations.push(format!(
            "a window AUC gain of {windows:.4}, below {WINDOW_GAIN_MIN}"
        ));
    }
    let gained = mean(&report.auc_by_month_boosted) - mean(&report.auc_by_month_no_retrain);
    if gained.is_nan() || gained <= 0.0 {
        violations.push(format!("a boosted trees AUC gain of {gained:.4}"));
    }
    let saved = mean(&report.logloss_by_month_no_retrain) - mean(&report.logloss_by_month);
    if saved.is_nan() || saved <= 0.0 {
        violations.push(format!("retraining lowering the log loss by {saved:.4}"));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::report;

    fn violations_after(change: impl FnOnce(&mut Report)) -> String {
        let mut report = report();
        change(&mut report);
        check(&report).map_or_else(|error| error.to_string(), |()| String::new())
    }

    #[test]
    fn a_good_report_passes() {
        assert_eq!(violations_after(|_| {}), "");
    }

    #[test]
    fn data_errors_are_reported_with_counts() {
        assert_eq!(
            violations_after(|report| report.lost_writes = 2),
            "the demo found 2 lost writes"
        );
        assert!(violations_after(|report| report.duplicated_writes = 1).contains("1 duplicated writes"));
        assert!(
            violations_after(|report| report.wrong_values = 3)
                .contains("3 values that differ from the input")
        );
        assert!(violations_after(|report| report.prediction_errors = 4).contains("4 prediction errors"));
        assert!(violations_after(|report| report.served_values_different = 5).contains("5 values served"));
        assert!(violations_after(|report| report.rows_accepted -= 1).contains("rows accounted for"));
    }

    #[test]
    fn skipped_checks_fail() {
        assert!(
            violations_after(|report| report.served_vectors_compared = 0)
                .contains("0 served vectors compared")
        );
        assert!(violations_after(|report| report.recounted_values = 0).contains("0 values recounted"));
        assert!(violations_after(|report| report.labels_joined = 0).contains("0 labels joined"));
        assert!(
            violations_after(|report| report.auc_by_month.clear())
                .contains("0 months for the retrained model")
        );
    }

    #[test]
    fn the_short_period_expects_two_months() {
        let error = violations_after(|report| report.period = super::super::period::Period::Short);
        assert!(
            error.contains("9 months for the retrained model, expected 2"),
            "{error}"
        );
    }

    #[test]
    fn missing_events_are_reported() {
        assert!(violations_after(|report| report.nodes_at_end = 4).contains("4 nodes at the end"));
        assert!(violations_after(|report| report.failover_ms = 0.0).contains("no write after the kill"));
        assert!(violations_after(|report| report.join_catchup_ms = 0.0).contains("no fourth node"));
        assert!(violations_after(|report| report.retrains = 0).contains("no retraining"));
        assert!(violations_after(|report| report.model_sha256.clear()).contains("no digest"));
    }

    #[test]
    fn low_model_quality_is_reported_with_its_month() {
        let weak = violations_after(|report| {
            report.auc_by_month.insert(10, 0.64);
        });
        assert!(
            weak.contains("0.6400 in month 10 for the retrained model"),
            "{weak}"
        );
        let nan = violations_after(|report| {
            report.auc_by_month_no_retrain.insert(5, f64::NAN);
        });
        assert!(nan.contains("NaN in month 5"), "{nan}");
        let missing = violations_after(|report| report.auc_by_month_lightgbm.clear());
        assert!(missing.contains("0 months for the LightGBM model"), "{missing}");
        let windows = violations_after(|report| {
            report.auc_by_month_no_windows = report.auc_by_month_no_retrain.clone();
        });
        assert!(windows.contains("window AUC gain of 0.0000"), "{windows}");
        let trees =
            violations_after(|report| report.auc_by_month_boosted = report.auc_by_month_no_retrain.clone());
        assert!(trees.contains("boosted trees AUC gain of 0.0000"), "{trees}");
        let retraining = violations_after(|report| {
            report.logloss_by_month = report.logloss_by_month_no_retrain.clone();
        });
        assert!(
            retraining.contains("retraining lowering the log loss by 0.0000"),
            "{retraining}"
        );
    }
}
