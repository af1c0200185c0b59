//! The YAML definition of a deployment's rollout.

use std::collections::BTreeMap;

use covey_ml::quality::Metric;
use covey_proto::v1;
use covey_proto::v1::rollout::{Limits, Step};
use covey_state::TimeSpan;
use covey_state::serving::rollout::Rollout;
use schemars::JsonSchema;
use serde::Deserialize;

use super::document::empty_is_default;

/// The field `rollout` of `kind: Deployment`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RolloutDefinition {
    steps: Vec<StepDefinition>,
    #[serde(default, deserialize_with = "empty_is_default")]
    limits: LimitsDefinition,
    #[serde(default, deserialize_with = "empty_is_default")]
    by: Vec<String>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct StepDefinition {
    share: f64,
    r#for: Option<TimeSpan>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct LimitsDefinition {
    requests_min: Option<u64>,
    errors: Option<f64>,
    latency: Option<TimeSpan>,
    difference: Option<f64>,
    auc_loss: Option<f64>,
    labels_min: Option<u64>,
    days_min: Option<u32>,
    #[serde(default, deserialize_with = "empty_is_default")]
    quality: BTreeMap<String, f64>,
}

impl TryFrom<RolloutDefinition> for v1::Rollout {
    type Error = String;

    fn try_from(rollout: RolloutDefinition) -> Result<Self, String> {
        let steps = rollout.steps.into_iter().map(|step| Step {
            share: step.share,
            hold_micros: step.r#for.map(TimeSpan::micros),
        });
        let limits = rollout.limits;
        for name in limits.quality.keys() {
            name.parse::<Metric>()
                .map_err(|error| format!("rollout.limits.quality: {error}"))?;
        }
        let limits = Limits {
            requests_min: limits.requests_min.unwrap_or(0),
            errors: limits.errors,
            latency_micros: limits.latency.map(|latency| latency.micros().unsigned_abs()),
            difference: limits.difference,
            auc_loss: limits.auc_loss,
            labels_min: limits.labels_min.unwrap_or(0),
            days_min: limits.days_min.unwrap_or(0),
            quality: limits.quality,
        };
        normalize(Self {
            steps: steps.collect(),
            limits: Some(limits),
            by: rollout.by,
        })
    }
}

/// Fills in the cluster's defaults, so that the rollout can be compared with the stored one.
pub fn normalize(rollout: v1::Rollout) -> Result<v1::Rollout, String> {
    let normalized = Rollout::try_from(rollout).map_err(|error| error.within("rollout").to_string());
    normalized.map(v1::Rollout::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::yaml::{Object, parse_text};

    const BASE_DEPLOYMENT: &str = "kind: Deployment\nname: fraud\nmodel: fraud\nalias: champion\n";

    fn parse_rollout(text: &str) -> Result<Option<v1::Rollout>, String> {
        let objects = parse_text(&format!("{BASE_DEPLOYMENT}{text}")).map_err(|error| error.to_string())?;
        match &objects[..] {
            [Object::Deployment(spec)] => Ok(spec.rollout.clone()),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn steps_have_a_share_and_an_optional_duration() {
        assert_eq!(parse_rollout("").unwrap(), None);
        let text = "rollout:\n  steps: [{share: 0, for: 10m}, {share: 0.05}]\n  limits: {latency: 50ms}\n";
        let rollout = parse_rollout(text).unwrap().unwrap();
        assert_eq!(
            (rollout.steps[0].hold_micros, rollout.steps[1].share),
            (Some(600_000_000), 0.05)
        );
        let limits = rollout.limits.unwrap();
        assert_eq!((limits.latency_micros, limits.requests_min), (Some(50_000), 100));
    }

    #[test]
    fn invalid_replicas_error_names_the_field() {
        for (text, expected) in [
            ("rollout: {steps: [{share: 5}]}\n", "rollout.steps[0].share"),
            ("rollout: {steps: [{share: 0, hold: 5m}]}\n", "hold"),
            (
                "rollout: {steps: [{share: 0}], limits: {quality: {acu: 1}}}\n",
                "`acu`",
            ),
            ("rollout: {limits: {errors: 0}}\n", "steps"),
        ] {
            let error = parse_rollout(text).unwrap_err();
            assert!(error.contains(expected), "no {expected} in {error}");
        }
    }
}
