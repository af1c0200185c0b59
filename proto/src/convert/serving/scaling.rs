//! Replica autoscaling.

use covey_state::serving::scaling::{
    AutoscalingState, STABILIZATION_MICROS_DEFAULT, Scaling, ScalingMetric, ScalingRecord,
};

use super::rollout::{from_fixed_point, millionths};
use crate::convert::{InvalidField, convert_all, required};
use crate::v1;
use crate::v1::scaling as wire;

/// In-flight requests and CPUs are stored in thousandths.
const THOUSAND: f64 = 1_000.0;

impl TryFrom<v1::Scaling> for Scaling {
    type Error = InvalidField;

    fn try_from(scaling: v1::Scaling) -> Result<Self, InvalidField> {
        let target = match required(scaling.target, "target")? {
            wire::Target::QueueMicros(micros) => ScalingMetric::Queue(micros),
            wire::Target::LatencyMicros(micros) => ScalingMetric::Latency(micros),
            wire::Target::InFlight(requests) => {
                ScalingMetric::InFlight(millionths("in_flight", requests)? / 1_000)
            }
            wire::Target::Processor(share) => {
                ScalingMetric::Processor(millionths("processor", share)? / 1_000)
            }
        };
        Ok(Self {
            min: scaling.min,
            max: scaling.max,
            aim: target,
            calm_micros: scaling.calm_micros.unwrap_or(STABILIZATION_MICROS_DEFAULT),
        })
    }
}

impl From<Scaling> for v1::Scaling {
    fn from(scaling: Scaling) -> Self {
        let target = match scaling.aim {
            ScalingMetric::Queue(micros) => wire::Target::QueueMicros(micros),
            ScalingMetric::Latency(micros) => wire::Target::LatencyMicros(micros),
            ScalingMetric::InFlight(thousandths) => {
                wire::Target::InFlight(from_fixed_point(thousandths, THOUSAND))
            }
            ScalingMetric::Processor(thousandths) => {
                wire::Target::Processor(from_fixed_point(thousandths, THOUSAND))
            }
        };
        Self {
            min: scaling.min,
            max: scaling.max,
            target: Some(target),
            calm_micros: Some(scaling.calm_micros),
        }
    }
}

impl From<AutoscalingState> for v1::Scaled {
    fn from(scaled: AutoscalingState) -> Self {
        Self {
            replicas: scaled.replicas,
            history: convert_all(scaled.history),
        }
    }
}

impl From<ScalingRecord> for v1::scaled::Change {
    fn from(change: ScalingRecord) -> Self {
        Self {
            at_micros: change.at.micros(),
            replicas: change.replicas,
            reason: change.reason,
        }
    }
}
