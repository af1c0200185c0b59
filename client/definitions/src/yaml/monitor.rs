//! The YAML definition of a drift monitor.

use covey_proto::v1;
use covey_state::monitoring::monitor::{
    DRIFT_SHARE_DEFAULT, DriftReference, JS_THRESHOLD_DEFAULT, PSI_THRESHOLD_DEFAULT, ROWS_MIN_DEFAULT,
};
use covey_state::{TimeSpan, Timestamp};
use schemars::JsonSchema;
use serde::Deserialize;

use super::document::empty_is_default;
use super::values;

use crate::Kind;

/// `kind: Monitor`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MonitorDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
    name: String,
    deployment: String,
    window: TimeSpan,
    rows_min: Option<u64>,
    psi_threshold: Option<f64>,
    js_threshold: Option<f64>,
    ks_threshold: Option<f64>,
    new_category_share: Option<f64>,
    drift_share: Option<f64>,
    #[serde(default, deserialize_with = "empty_is_default")]
    watch: Vec<String>,
    #[serde(default, deserialize_with = "empty_is_default")]
    segments: Vec<String>,
    reference: Option<ReferenceDefinition>,
    pipeline: Option<String>,
    quality: Option<super::labels::QualityDefinition>,
}

/// A valid `reference`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(try_from = "ReferenceFields")]
#[schemars(with = "ReferenceFields")]
struct ReferenceDefinition(DriftReference);

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ReferenceFields {
    previous: Option<TimeSpan>,
    from: Option<String>,
    until: Option<String>,
}

impl TryFrom<ReferenceFields> for ReferenceDefinition {
    type Error = String;

    fn try_from(fields: ReferenceFields) -> Result<Self, String> {
        let parse = |field: &str, text: &str| -> Result<Timestamp, String> {
            values::parse_timestamp(text).map_err(|reason| format!("reference.{field}: {reason}"))
        };
        match (fields.previous, fields.from, fields.until) {
            (Some(offset), None, None) => Ok(Self(DriftReference::Previous {
                offset_micros: offset.micros(),
            })),
            (None, Some(from), Some(until)) => Ok(Self(DriftReference::Period {
                from: parse("from", &from)?,
                until: parse("until", &until)?,
            })),
            _ => Err(
                "`reference` requires either `previous`, or both `from` and `until`; omit it to \
                      compare with the training data"
                    .to_owned(),
            ),
        }
    }
}

impl From<MonitorDefinition> for v1::Monitor {
    fn from(monitor: MonitorDefinition) -> Self {
        Self {
            name: monitor.name,
            deployment: monitor.deployment,
            window_micros: monitor.window.micros(),
            rows_min: monitor.rows_min.unwrap_or(ROWS_MIN_DEFAULT),
            psi_threshold: monitor.psi_threshold.unwrap_or(PSI_THRESHOLD_DEFAULT),
            js_threshold: monitor.js_threshold.unwrap_or(JS_THRESHOLD_DEFAULT),
            ks_threshold: monitor.ks_threshold,
            new_category_share: monitor.new_category_share,
            drift_share: monitor.drift_share.unwrap_or(DRIFT_SHARE_DEFAULT),
            watch: monitor.watch,
            quality: monitor.quality.map(Into::into),
            pipeline: monitor.pipeline.unwrap_or_default(),
            segments: monitor.segments,
            reference: monitor.reference.map(|reference| reference.0.into()),
            defaults: Some(v1::MonitorDefaults {
                thresholds: monitor.psi_threshold.is_none() && monitor.js_threshold.is_none(),
                drift_share: monitor.drift_share.is_none(),
            }),
        }
    }
}
