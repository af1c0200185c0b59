//! A deployment's `replicas` field in YAML: a fixed count, or autoscaling limits and a target.

use covey_proto::v1;
use covey_proto::v1::scaling::Target;
use covey_state::TimeSpan;
use covey_state::serving::scaling::Scaling;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value as Json;

use super::schema::aliases;

/// The replica count.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(try_from = "Json")]
#[schemars(!try_from, untagged)]
pub(super) enum Replicas {
    /// A fixed count.
    Fixed(u32),
    /// Scaled with the load.
    Following(ScalingDefinition),
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(transform = aliases("calm", &["stabilization"]))]
pub(super) struct ScalingDefinition {
    #[serde(default = "min_default")]
    min: u32,
    max: u32,
    target: TargetDefinition,
    #[serde(alias = "stabilization")]
    calm: Option<TimeSpan>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum TargetDefinition {
    QueueMs(f64),
    LatencyMs(f64),
    InFlight(f64),
    Cpu(f64),
    /// An alias of `cpu`.
    Processor(f64),
}

const fn min_default() -> u32 {
    1
}

impl TryFrom<Json> for Replicas {
    type Error = String;

    /// Goes through JSON, so that an error names the invalid field instead of both forms.
    fn try_from(json: Json) -> Result<Self, String> {
        let parsed = match json {
            json @ Json::Object(_) => serde_json::from_value(json).map(Self::Following),
            json => serde_json::from_value(json).map(Self::Fixed),
        };
        parsed.map_err(|error| format!("replicas: {error}"))
    }
}

impl TryFrom<ScalingDefinition> for v1::Scaling {
    type Error = String;

    fn try_from(scaling: ScalingDefinition) -> Result<Self, String> {
        let target = match scaling.target {
            TargetDefinition::QueueMs(millis) => Target::QueueMicros(micros(millis)?),
            TargetDefinition::LatencyMs(millis) => Target::LatencyMicros(micros(millis)?),
            TargetDefinition::InFlight(requests) => Target::InFlight(requests),
            TargetDefinition::Cpu(share) | TargetDefinition::Processor(share) => Target::Processor(share),
        };
        let wire = Self {
            min: scaling.min,
            max: scaling.max,
            target: Some(target),
            calm_micros: scaling.calm.map(TimeSpan::micros),
        };
        // Fill in the cluster's defaults, so that this can be compared with the stored value.
        let normalized = Scaling::try_from(wire).map_err(|error| error.within("replicas").to_string());
        normalized.map(Self::from)
    }
}

/// Converts milliseconds to microseconds.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the value is checked to be positive, and the cast saturates"
)]
pub fn micros(millis: f64) -> Result<u64, String> {
    if millis.is_finite() && millis > 0.0 {
        Ok((millis * 1e3).round() as u64)
    } else {
        Err(format!("{millis} is not a positive duration"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::yaml::{Object, parse_text};

    fn parse_deployment(replicas: &str) -> Result<v1::DeploymentSpec, String> {
        let text =
            format!("kind: Deployment\nname: fraud\nmodel: fraud\nalias: champion\nreplicas: {replicas}\n");
        let objects = parse_text(&text).map_err(|error| error.to_string())?;
        match &objects[..] {
            [Object::Deployment(spec)] => Ok(spec.clone()),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn replicas_are_fixed_or_autoscaled() {
        let fixed = parse_deployment("3").unwrap();
        assert_eq!((fixed.replicas, fixed.scaling), (3, None));
        let scaling = parse_deployment("{min: 0, max: 20, target: {queue_ms: 5}}")
            .unwrap()
            .scaling
            .unwrap();
        assert_eq!(
            (scaling.min, scaling.max, scaling.calm_micros),
            (0, 20, Some(60_000_000))
        );
        assert_eq!(scaling.target, Some(Target::QueueMicros(5_000)));
    }

    #[test]
    fn cpu_and_processor_are_the_same_target() {
        for replicas in [
            "{max: 3, target: {cpu: 0.5}}",
            "{max: 3, target: {processor: 0.5}}",
        ] {
            let scaling = parse_deployment(replicas).unwrap().scaling.unwrap();
            assert_eq!(scaling.target, Some(Target::Processor(0.5)));
        }
    }

    #[test]
    fn invalid_replicas_error_names_the_field() {
        for (replicas, expected) in [
            ("many", "replicas"),
            ("{min: 0, target: {queue_ms: 5}}", "max"),
            ("{max: 3, target: {gpu: 5}}", "gpu"),
            ("{max: 3, target: {queue_ms: 0}}", "0 is not a positive duration"),
            ("{max: 3, target: {queue_ms: 5}, mni: 1}", "mni"),
        ] {
            let error = parse_deployment(replicas).unwrap_err();
            assert!(error.contains(expected), "no {expected} in {error}");
        }
    }
}
