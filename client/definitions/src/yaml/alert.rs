//! `kind: AlertRule`: an alert condition and its receivers.

use std::collections::BTreeMap;

use covey_ml::quality::Metric;
use covey_proto::v1;
use covey_proto::v1::Severity;
use covey_state::TimeSpan;
use covey_state::monitoring::alerting::AlertSignal;
use covey_state::time_span::HOUR;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::Kind;

use super::document::empty_is_default;

/// The YAML definition of an alert rule.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AlertDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
    name: String,
    #[schemars(schema_with = "super::schema::signal")]
    watch: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    of: String,
    /// The quality metric.
    metric: Option<String>,
    /// The upper threshold, as a number or a duration.
    above: Option<Limit>,
    /// The lower threshold.
    below: Option<f64>,
    r#for: Option<TimeSpan>,
    #[serde(default, deserialize_with = "empty_is_default")]
    severity: SeverityName,
    repeat: Option<TimeSpan>,
    #[serde(default, deserialize_with = "empty_is_default")]
    send_to: Vec<String>,
    #[serde(default, deserialize_with = "empty_is_default")]
    labels: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Deserialize, JsonSchema)]
#[serde(
    untagged,
    expecting = "expected a number, or a duration with one unit such as 90m"
)]
enum Limit {
    Number(f64),
    Time(TimeSpan),
}

#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum SeverityName {
    #[default]
    Warning,
    Critical,
}

/// The default interval between repeat notifications, in microseconds.
const DEFAULT_REPEAT_INTERVAL: i64 = 4 * HOUR;

impl AlertDefinition {
    /// Returns the threshold, checking that it matches the watched signal.
    fn limit(&self) -> Result<f64, String> {
        let watch = AlertSignal::ALL
            .into_iter()
            .find(|watch| watch.name() == self.watch);
        if let Some(metric) = &self.metric {
            if !watch.is_some_and(AlertSignal::is_quality) {
                return Err(format!(
                    "`metric` needs `watch: quality` or `watch: estimated_quality`, not `{}`",
                    self.watch
                ));
            }
            return self.metric_limit(metric);
        }
        let is_duration = |watch| {
            use AlertSignal::{Backup, Freshness, Latency, Mirror, SourceLag};
            matches!(watch, Latency | Freshness | SourceLag | Backup | Mirror)
        };
        match (watch, self.above, self.below) {
            (Some(watch), None, Some(min)) if watch.is_quality() => Ok(min),
            (Some(watch), ..) if watch.is_quality() => Err(format!(
                "`{}` needs the field `below`, an AUC such as 0.8, and no `above`; or a `metric`",
                self.watch
            )),
            (Some(AlertSignal::Errors), Some(Limit::Number(rate)), None) => Ok(rate),
            (Some(AlertSignal::Errors), ..) => {
                Err("`errors` needs the field `above`, a fraction such as 0.01, and no `below`".to_owned())
            }
            (Some(watch), Some(Limit::Time(time)), None) if is_duration(watch) => {
                Ok(time.duration().as_secs_f64())
            }
            (Some(watch), ..) if is_duration(watch) => Err(format!(
                "`{}` needs the field `above`, a duration such as 50ms or 2h, and no `below`",
                self.watch
            )),
            (Some(AlertSignal::DeadLetters | AlertSignal::Replay), Some(Limit::Number(count)), None) => {
                Ok(count)
            }
            // The node validates `watch` and lists the valid values.
            (None, ..) | (_, None, None) => Ok(0.0),
            (Some(AlertSignal::DeadLetters | AlertSignal::Replay), ..) => Err(format!(
                "`{}` accepts the field `above`, a count such as 100, and no `below`",
                self.watch
            )),
            (..) => Err(format!("`{}` has no limit: omit `above` and `below`", self.watch)),
        }
    }

    /// Returns the threshold of a rule with a metric.
    fn metric_limit(&self, metric: &str) -> Result<f64, String> {
        metric.parse::<Metric>().map_err(|error| error.to_string())?;
        match (self.above, self.below) {
            (Some(Limit::Number(limit)), None) | (None, Some(limit)) => Ok(limit),
            _ => Err(format!(
                "metric `{metric}` needs a number in either `above` or `below`"
            )),
        }
    }
}

impl TryFrom<AlertDefinition> for v1::AlertRule {
    type Error = String;

    fn try_from(rule: AlertDefinition) -> Result<Self, String> {
        let severity = match rule.severity {
            SeverityName::Warning => Severity::Warning,
            SeverityName::Critical => Severity::Critical,
        };
        Ok(Self {
            limit: rule.limit()?,
            above: rule.metric.is_some() && rule.above.is_some(),
            metric: rule.metric.unwrap_or_default(),
            labels: rule.labels.into_iter().collect(),
            name: rule.name,
            watch: rule.watch,
            of: rule.of,
            lasts_micros: rule.r#for.map_or(0, TimeSpan::micros),
            severity: severity.into(),
            repeat_micros: rule.repeat.map_or(DEFAULT_REPEAT_INTERVAL, TimeSpan::micros),
            receivers: rule.send_to,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<v1::AlertRule, String> {
        let rule: AlertDefinition = serde_saphyr::from_str(&format!("kind: AlertRule\nname: r\n{text}"))
            .map_err(|error| error.to_string())?;
        rule.try_into()
    }

    #[test]
    fn each_watch_requires_a_matching_threshold() {
        assert_eq!(read("watch: latency\nabove: 50ms").unwrap().limit, 0.05);
        assert_eq!(read("watch: errors\nabove: 0.01").unwrap().limit, 0.01);
        assert_eq!(read("watch: quality\nbelow: 0.8").unwrap().limit, 0.8);
        assert_eq!(read("watch: disk").unwrap().limit, 0.0);
        assert_eq!(read("watch: backup\nabove: 1h").unwrap().limit, 3_600.0);
        assert_eq!(read("watch: dead_letters\nabove: 100").unwrap().limit, 100.0);
        let rmse = read("watch: quality\nmetric: rmse\nabove: 2.5").unwrap();
        assert_eq!(
            (rmse.metric.as_str(), rmse.above, rmse.limit),
            ("rmse", true, 2.5)
        );
        for (text, part) in [
            ("watch: mirror", "duration"),
            ("watch: drift\nmetric: rmse", "`watch: quality`"),
            ("watch: quality\nmetric: rsme\nabove: 1", "`rsme`"),
            ("watch: quality\nmetric: bias\nabove: 1\nbelow: -1", "either"),
            ("watch: latency", "50ms"),
            ("watch: latency\nabove: 3", "duration"),
            ("watch: quality\nabove: 0.8", "`below`"),
            ("watch: disk\nabove: 3", "no limit"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn rule_defaults_to_a_warning_repeated_every_four_hours() {
        let defaults = read("watch: disk").unwrap();
        assert_eq!(
            (defaults.severity(), defaults.repeat_micros),
            (Severity::Warning, 4 * 3_600_000_000)
        );
        let explicit =
            read("watch: disk\nseverity: critical\nrepeat: 10m\nfor: 30s\nsend_to: [oncall]").unwrap();
        assert_eq!(
            (explicit.severity(), explicit.lasts_micros),
            (Severity::Critical, 30_000_000)
        );
        assert_eq!(explicit.receivers, ["oncall"]);
    }
}
