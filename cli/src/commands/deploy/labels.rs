//! A deployment's label policy on the command line.

use covey_proto::v1;
use covey_proto::v1::label_policy::DefaultLabel;
use covey_state::TimeSpan;
use covey_state::time_span::format_time_span;
use serde_json::Value as Json;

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
    use super::*;

    #[test]
    fn options_keep_the_settings_that_are_not_given() {
        let policy = |default| {
            Some(v1::LabelPolicy {
                maturity_micros: 30,
                default_label: Some(DefaultLabel::DefaultNumber(default)),
            })
        };
        let options = LabelOptions {
            label_maturity: None,
            label_default: Some("-1".to_owned()),
        };
        assert_eq!(options.apply_to(policy(0.0)), policy(-1.0));
    }
}
