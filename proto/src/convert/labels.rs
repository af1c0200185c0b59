//! Label policies and live quality settings.

use covey_state::monitoring::quality::QualitySettings;
use covey_state::serving::labels::{DefaultLabel, LabelPolicy};

use super::non_empty;
use crate::v1;
use crate::v1::label_policy::DefaultLabel as WireDefault;

impl From<v1::LabelPolicy> for LabelPolicy {
    fn from(policy: v1::LabelPolicy) -> Self {
        Self {
            maturity_micros: policy.maturity_micros,
            default: policy.default_label.map(|default| match default {
                WireDefault::DefaultNumber(number) => DefaultLabel::Number(number),
                WireDefault::DefaultClass(name) => DefaultLabel::Class(name),
            }),
        }
    }
}

impl From<LabelPolicy> for v1::LabelPolicy {
    fn from(policy: LabelPolicy) -> Self {
        Self {
            maturity_micros: policy.maturity_micros,
            default_label: policy.default.map(|default| match default {
                DefaultLabel::Number(number) => WireDefault::DefaultNumber(number),
                DefaultLabel::Class(name) => WireDefault::DefaultClass(name),
            }),
        }
    }
}

impl From<v1::QualitySettings> for QualitySettings {
    fn from(settings: v1::QualitySettings) -> Self {
        Self {
            metrics: settings.metrics,
            query: non_empty(settings.query),
        }
    }
}

impl From<QualitySettings> for v1::QualitySettings {
    fn from(settings: QualitySettings) -> Self {
        Self {
            metrics: settings.metrics,
            query: settings.query.unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_of_zero_is_distinct_from_no_default() {
        let class = DefaultLabel::Class("none".to_owned());
        for default in [None, Some(DefaultLabel::Number(0.0)), Some(class)] {
            let policy = LabelPolicy {
                maturity_micros: 7,
                default,
            };
            let bytes = prost::Message::encode_to_vec(&v1::LabelPolicy::from(policy.clone()));
            let decoded: v1::LabelPolicy = prost::Message::decode(bytes.as_slice()).unwrap();
            assert_eq!(LabelPolicy::from(decoded), policy);
        }
    }
}
