//! Checks the demo's guarantees and reports each violation with its value.

use anyhow::{Result, bail};

use super::report::{Report, mean};
use super::tally::FIRST_MONTH;

/// The minimum number of served vectors that must be compared.
const VECTORS_MIN: u64 = 10_000;
/// The minimum AUC in any month.
const AUC_MIN: f64 = 0.65;
/// The minimum mean AUC gain from window features.
const WINDOWS_WORTH: f64 = 0.03;
/// The number of nodes at the end: three, plus one that joined, minus one that was removed.
const NODES: usize = 3;

/// Returns an error that lists all violations, if there are any.
pub(super) fn of(report: &Report) -> Result<()> {
    let broken: Vec<String> = [counts(report), events(report), quality(report)]
        .into_iter()
        .flatten()
        .collect();
    if !broken.is_empty() {
        bail!("the demo found {}", broken.join("; "));
    }
    Ok(())
}

/// Checks the counts: those that must be zero, and those that must be large enough.
fn counts(report: &Report) -> Vec<String> {
    let mut broken: Vec<String> = [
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
    .map(|(what, count)| format!("{count} {what}"))
    .collect();
    for (what, count, least) in [
        (
            "served vectors compared",
            report.served_vectors_compared,
            VECTORS_MIN,
        ),
        ("values recounted", report.recounted_values, 1),
        ("predictions", report.predictions, 1),
        ("labels joined", report.labels_joined, 1),
    ] {
        if count < least {
            broken.push(format!("{count} {what}, expected at least {least}"));
        }
    }
    if report.rows_accepted + report.rows_rejected != report.rows_offered {
        let answered = report.rows_accepted + report.rows_rejected;
        broken.push(format!("{answered} of {} rows accounted for", report.rows_offered));
    }
    broken
}

/// Checks that all events have happened.
fn events(report: &Report) -> Vec<String> {
    let mut broken = Vec::new();
    if report.nodes_at_end != NODES {
        broken.push(format!("{} nodes at the end, expected {NODES}", report.nodes_at_end));
    }
    for (what, happened) in [
        ("write after the kill", report.failover_ms > 0.0),
        ("fourth node that is up to date", report.join_catchup_ms > 0.0),
        ("drift alert", report.drift_alerts > 0),
        ("retraining", report.retrains > 0),
        ("digest of the model", report.model_sha256.len() == 64),
    ] {
        if !happened {
            broken.push(format!("no {what}"));
        }
    }
    broken
}

/// Checks the quality of the models.
fn quality(report: &Report) -> Vec<String> {
    let months = (FIRST_MONTH..=report.period.last_month()).count();
    let mut broken = Vec::new();
    for (model, by_month) in [
        ("retrained", &report.auc_by_month),
        ("never retrained", &report.auc_by_month_no_retrain),
        ("boosted trees", &report.auc_by_month_boosted),
        ("XGBoost", &report.auc_by_month_xgboost),
        ("LightGBM", &report.auc_by_month_lightgbm),
    ] {
        if by_month.len() != months {
            broken.push(format!(
                "{} months of the model {model}, not {months}",
                by_month.len()
            ));
        }
        for (month, auc) in by_month.iter().filter(|(_, auc)| auc.is_nan() || **auc < AUC_MIN) {
            broken.push(format!(
                "an AUC of {auc:.4} in month {month} for the {model} model, below {AUC_MIN}"
            ));
        }
    }
    let windows = mean(&report.auc_by_month_no_retrain) - mean(&report.auc_by_month_no_windows);
    if windows.is_nan() || windows < WINDOWS_WORTH {
        broken.push(format!("a window AUC gain of {windows:.4}, below {WINDOWS_WORTH}"));
    }
    let gained = mean(&report.auc_by_month_boosted) - mean(&report.auc_by_month_no_retrain);
    if gained.is_nan() || gained <= 0.0 {
        broken.push(format!("a boosted trees AUC gain of {gained:.4}"));
    }
    let saved = mean(&report.logloss_by_month_no_retrain) - mean(&report.logloss_by_month);
    if saved.is_nan() || saved <= 0.0 {
        broken.push(format!("retraining lowering the log loss by {saved:.4}"));
    }
    broken
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::report;

    fn broken(change: impl FnOnce(&mut Report)) -> String {
        let mut report = report();
        change(&mut report);
        of(&report).map_or_else(|error| error.to_string(), |()| String::new())
    }

    #[test]
    fn a_good_report_passes() {
        assert_eq!(broken(|_| {}), "");
    }

    #[test]
    fn what_was_lost_doubled_wrong_or_unanswered_is_told_with_its_count() {
        assert_eq!(
            broken(|report| report.lost_writes = 2),
            "the demo found 2 lost writes"
        );
        assert!(broken(|report| report.duplicated_writes = 1).contains("1 duplicated writes"));
        assert!(broken(|report| report.wrong_values = 3).contains("3 values that differ from the input"));
        assert!(broken(|report| report.prediction_errors = 4).contains("4 prediction errors"));
        assert!(broken(|report| report.served_values_different = 5).contains("5 values served"));
        assert!(broken(|report| report.rows_accepted -= 1).contains("rows accounted for"));
    }

    #[test]
    fn what_was_not_looked_at_does_not_pass() {
        assert!(broken(|report| report.served_vectors_compared = 0).contains("0 served vectors compared"));
        assert!(broken(|report| report.recounted_values = 0).contains("0 values recounted"));
        assert!(broken(|report| report.labels_joined = 0).contains("0 labels joined"));
        assert!(broken(|report| report.auc_by_month.clear()).contains("0 months for the retrained model"));
    }

    #[test]
    fn the_short_period_expects_two_months() {
        let error = broken(|report| report.period = super::super::period::Period::Short);
        assert!(error.contains("9 months") && error.contains("not 2"), "{error}");
    }

    #[test]
    fn what_did_not_happen_is_told() {
        assert!(broken(|report| report.nodes_at_end = 4).contains("4 nodes at the end"));
        assert!(broken(|report| report.failover_ms = 0.0).contains("no write after the kill"));
        assert!(broken(|report| report.join_catchup_ms = 0.0).contains("no fourth node"));
        assert!(broken(|report| report.retrains = 0).contains("no retraining"));
        assert!(broken(|report| report.model_sha256.clear()).contains("no digest"));
    }

    #[test]
    fn a_model_that_is_not_good_enough_is_told_with_its_month() {
        let weak = broken(|report| {
            report.auc_by_month.insert(10, 0.64);
        });
        assert!(
            weak.contains("0.6400 in month 10 for the retrained model"),
            "{weak}"
        );
        let nan = broken(|report| {
            report.auc_by_month_no_retrain.insert(5, f64::NAN);
        });
        assert!(nan.contains("NaN in month 5"), "{nan}");
        let missing = broken(|report| report.auc_by_month_lightgbm.clear());
        assert!(missing.contains("0 months for the LightGBM model"), "{missing}");
        let windows = broken(|report| {
            report.auc_by_month_no_windows = report.auc_by_month_no_retrain.clone();
        });
        assert!(windows.contains("window AUC gain of 0.0000"), "{windows}");
        let trees = broken(|report| report.auc_by_month_boosted = report.auc_by_month_no_retrain.clone());
        assert!(trees.contains("boosted trees AUC gain of 0.0000"), "{trees}");
        let retraining = broken(|report| {
            report.logloss_by_month = report.logloss_by_month_no_retrain.clone();
        });
        assert!(
            retraining.contains("retraining lowering the log loss by 0.0000"),
            "{retraining}"
        );
    }
}
