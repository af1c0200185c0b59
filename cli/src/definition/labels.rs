//! A deployment's `labels` and a monitor's `quality` in YAML, and the label policy on the command line.

use covey_proto::v1;
use covey_proto::v1::label_policy::DefaultLabel;
use covey_state::TimeSpan;
use covey_state::time_span::format_time_span;
use serde::Deserialize;
use serde_json::Value as Json;

use super::source::empty_is_default;

/// The `labels` field of a deployment.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LabelsDefinition {
    maturity: TimeSpan,
    default: Option<Json>,
}

/// The `quality` field of a monitor.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct QualityDefinition {
    #[serde(default, deserialize_with = "empty_is_default")]
    metrics: Vec<String>,
    query: Option<String>,
}

/// The label policy options of `covey deploy`.
#[derive(Debug, clap::Args)]
pub(crate) struct LabelOptions {
    /// Time after which a prediction's label is considered complete. Rollouts and training sets use mature predictions only
    #[arg(long, value_name = "LENGTH")]
    label_maturity: Option<TimeSpan>,
    /// Label of a mature prediction that has received none: a number, a boolean or a class name
    #[arg(long, value_name = "LABEL", allow_negative_numbers = true)]
    label_default: Option<String>,
}

impl TryFrom<LabelsDefinition> for v1::LabelPolicy {
    type Error = String;

    fn try_from(labels: LabelsDefinition) -> Result<Self, String> {
        let default_label = match labels.default {
            None | Some(Json::Null) => None,
            Some(Json::Bool(flag)) => Some(DefaultLabel::DefaultNumber(f64::from(u8::from(flag)))),
            Some(Json::Number(number)) => number.as_f64().map(DefaultLabel::DefaultNumber),
            Some(Json::String(name)) => Some(DefaultLabel::DefaultClass(name)),
            Some(other) => {
                return Err(format!(
                    "labels.default: {other} is not a number, a boolean or a class name"
                ));
            }
        };
        Ok(Self {
            maturity_micros: labels.maturity.micros(),
            default_label,
        })
    }
}

impl From<QualityDefinition> for v1::QualitySettings {
    fn from(quality: QualityDefinition) -> Self {
        Self {
            metrics: quality.metrics,
            query: quality.query.unwrap_or_default(),
        }
    }
}

impl LabelOptions {
    /// Changes the settings of `existing` that are given.
    pub(crate) fn apply_to(&self, existing: Option<v1::LabelPolicy>) -> Option<v1::LabelPolicy> {
        if self.label_maturity.is_none() && self.label_default.is_none() {
            return existing;
        }
        let existing = existing.unwrap_or_default();
        let default = self.label_default.as_deref().map(|text| match text {
            "true" => DefaultLabel::DefaultNumber(1.0),
            "false" => DefaultLabel::DefaultNumber(0.0),
            other => match other.parse() {
                Ok(number) => DefaultLabel::DefaultNumber(number),
                Err(_) => DefaultLabel::DefaultClass(other.to_owned()),
            },
        });
        Some(v1::LabelPolicy {
            maturity_micros: self
                .label_maturity
                .map_or(existing.maturity_micros, TimeSpan::micros),
            default_label: default.or(existing.default_label),
        })
    }
}

/// A label policy as it is written in YAML; null for none.
pub(crate) fn policy_json(policy: Option<&v1::LabelPolicy>) -> Json {
    let Some(policy) = policy else { return Json::Null };
    let default = match &policy.default_label {
        None => Json::Null,
        Some(DefaultLabel::DefaultNumber(number)) => (*number).into(),
        Some(DefaultLabel::DefaultClass(name)) => name.clone().into(),
    };
    serde_json::json!({"maturity": format_time_span(policy.maturity_micros), "default": default})
}

#[cfg(test)]
mod tests {
    use covey_state::time_span::DAY;

    use super::*;

    fn parse(yaml: &str) -> Result<v1::LabelPolicy, String> {
        let labels: LabelsDefinition = serde_saphyr::from_str(yaml).map_err(|error| error.to_string())?;
        labels.try_into()
    }

    #[test]
    fn default_is_a_number_a_boolean_or_a_class_and_needs_a_maturity() {
        let default = |text: &str| {
            parse(&format!("{{maturity: 30d, default: {text}}}"))
                .unwrap()
                .default_label
        };
        assert_eq!(default("0"), Some(DefaultLabel::DefaultNumber(0.0)));
        assert_eq!(default("true"), Some(DefaultLabel::DefaultNumber(1.0)));
        assert_eq!(
            default("good"),
            Some(DefaultLabel::DefaultClass("good".to_owned()))
        );
        assert_eq!(parse("{maturity: 30d}").unwrap().maturity_micros, 30 * DAY);
        assert!(parse("{default: 0}").unwrap_err().contains("maturity"));
        assert!(
            parse("{maturity: 30d, default: [0]}")
                .unwrap_err()
                .contains("labels.default")
        );
    }

    #[test]
    fn options_keep_the_settings_that_are_not_given() {
        let options = LabelOptions {
            label_maturity: None,
            label_default: Some("-1".to_owned()),
        };
        let policy = options.apply_to(parse("{maturity: 30d, default: 0}").ok());
        assert_eq!(policy, parse("{maturity: 30d, default: -1}").ok());
    }
}
