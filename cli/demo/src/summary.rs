//! Prints the result of the demo on the terminal: a table of the months, and the totals.

use std::collections::BTreeMap;
use std::time::Duration;

use comfy_table::Table;

use super::period::Period;
use super::report::{Report, mean};
use super::sample;
use super::timeline::month_name;

const DEVELOPMENT_BUILD_NOTE: &str =
    "Latencies and durations are those of a development build. A release build is several times faster.";

/// The caveats that apply to the results of this period and build.
pub(super) fn notes(period: Period) -> impl Iterator<Item = &'static str> {
    let sample = (period == Period::Sample).then_some(sample::NOTE);
    let build = cfg!(debug_assertions).then_some(DEVELOPMENT_BUILD_NOTE);
    sample.into_iter().chain(build)
}

impl Report {
    /// Prints the results by month and the totals.
    pub(super) fn print(&self, elapsed: Duration) {
        let mut months = Table::new();
        months.load_preset(comfy_table::presets::UTF8_FULL_CONDENSED);
        months.set_header([
            "month",
            "AUC",
            "AUC, never\nretrained",
            "AUC, no\nwindows",
            "AUC, boosted\ntrees",
            "AUC,\nXGBoost",
            "AUC,\nLightGBM",
            "log loss",
            "log loss, never\nretrained",
            "log loss, no\nwindows",
            "p99 ms",
        ]);
        for (month, auc) in &self.auc_by_month {
            let cell = |by_month: &BTreeMap<u32, f64>| {
                by_month
                    .get(month)
                    .map_or("-".to_owned(), |value| format!("{value:.4}"))
            };
            let p99 = self
                .latency_ms_by_month
                .get(month)
                .map_or(f64::NAN, |latency| latency.p99);
            months.add_row([
                month_name(*month).to_owned(),
                format!("{auc:.4}"),
                cell(&self.auc_by_month_no_retrain),
                cell(&self.auc_by_month_no_windows),
                cell(&self.auc_by_month_boosted),
                cell(&self.auc_by_month_xgboost),
                cell(&self.auc_by_month_lightgbm),
                cell(&self.logloss_by_month),
                cell(&self.logloss_by_month_no_retrain),
                cell(&self.logloss_by_month_no_windows),
                format!("{p99:.1}"),
            ]);
        }
        println!("\n{months}\n");
        for (name, value) in self.summary(elapsed) {
            println!("{name:28} {value}");
        }
        for note in notes(self.period) {
            println!("\n{note}");
        }
    }

    /// The totals as name-value pairs.
    pub(super) fn summary(&self, elapsed: Duration) -> Vec<(&'static str, String)> {
        let mut rows = vec![
            (
                "rows",
                format!(
                    "{} accepted, {} rejected with a reason",
                    self.rows_accepted, self.rows_rejected
                ),
            ),
            (
                "lost, duplicated writes",
                format!("{}, {}", self.lost_writes, self.duplicated_writes),
            ),
            (
                "wrong values",
                format!("{} of {}", self.wrong_values, self.recounted_values),
            ),
            (
                "predictions, errors",
                format!("{}, {}", self.predictions, self.prediction_errors),
            ),
            (
                "served is trained",
                format!(
                    "{} of {} values differ",
                    self.served_values_different, self.served_values_compared
                ),
            ),
            (
                "request latency",
                format!(
                    "p50 {:.1} ms, p99 {:.1} ms",
                    self.latency_ms.p50, self.latency_ms.p99
                ),
            ),
        ];
        rows.extend(self.mean_aucs());
        rows.extend([
            (
                "drift alerts, retrainings",
                format!("{}, {}", self.drift_alerts, self.retrains),
            ),
            ("failover", format!("{:.0} ms", self.failover_ms)),
            (
                "fourth node up to date",
                format!("{:.0} ms", self.join_catchup_ms),
            ),
            (
                "late labels",
                format!(
                    "{} matched a prediction, {} did not",
                    self.labels_joined, self.labels_unmatched
                ),
            ),
            ("nodes at the end", self.nodes_at_end.to_string()),
            ("model", self.model_sha256.clone()),
            ("took", format!("{:.0} s", elapsed.as_secs_f64())),
        ]);
        rows
    }

    /// The mean AUC of each model.
    fn mean_aucs(&self) -> [(&'static str, String); 5] {
        [
            ("mean AUC", format!("{:.4}", mean(&self.auc_by_month))),
            (
                "  without retraining",
                format!("{:.4}", mean(&self.auc_by_month_no_retrain)),
            ),
            (
                "  without windows",
                format!("{:.4}", mean(&self.auc_by_month_no_windows)),
            ),
            (
                "  boosted trees",
                format!("{:.4}", mean(&self.auc_by_month_boosted)),
            ),
            (
                "  XGBoost, LightGBM",
                format!(
                    "{:.4}, {:.4}",
                    mean(&self.auc_by_month_xgboost),
                    mean(&self.auc_by_month_lightgbm)
                ),
            ),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_samples_and_development_builds_are_labeled() {
        for (period, is_sample) in [
            (Period::Sample, true),
            (Period::Short, false),
            (Period::Full, false),
        ] {
            let mut report = crate::report::tests::report();
            report.period = period;
            for text in [notes(period).collect::<String>(), crate::html::render(&report)] {
                assert_eq!(text.contains("fixed sample"), is_sample);
                assert_eq!(text.contains("development build"), cfg!(debug_assertions));
            }
        }
    }
}
