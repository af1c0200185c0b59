//! A deployment's `labels` and a monitor's `quality` in YAML.

use covey_proto::v1;
use covey_proto::v1::label_policy::DefaultLabel;
use covey_state::TimeSpan;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value as Json;

use super::document::empty_is_default;

/// The `labels` field of a deployment.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LabelsDefinition {
    maturity: TimeSpan,
    default: Option<Json>,
}

/// The `quality` field of a monitor.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct QualityDefinition {
    #[serde(default, deserialize_with = "empty_is_default")]
    metrics: Vec<String>,
    query: Option<String>,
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
}
