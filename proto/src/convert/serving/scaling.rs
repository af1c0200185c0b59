//! Replica autoscaling.

use covey_state::scaling::{Aim, CALM_MICROS_DEFAULT, Scaled, ScaledAt, Scaling};

use super::rollout::{decimal_of, millionths};
use crate::convert::{InvalidField, all, required};
use crate::v1;
use crate::v1::scaling as wire;

/// In-flight requests and CPUs are stored in thousandths.
const THOUSAND: f64 = 1_000.0;

impl TryFrom<v1::Scaling> for Scaling {
    type Error = InvalidField;

    fn try_from(scaling: v1::Scaling) -> Result<Self, InvalidField> {
        let aim = match required(scaling.target, "target")? {
            wire::Target::QueueMicros(micros) => Aim::Queue(micros),
            wire::Target::LatencyMicros(micros) => Aim::Latency(micros),
            wire::Target::InFlight(requests) => Aim::InFlight(millionths("in_flight", requests)? / 1_000),
            wire::Target::Processor(share) => Aim::Processor(millionths("processor", share)? / 1_000),
        };
        Ok(Self {
            min: scaling.min,
            max: scaling.max,
            aim,
            calm_micros: scaling.calm_micros.unwrap_or(CALM_MICROS_DEFAULT),
        })
    }
}

impl From<Scaling> for v1::Scaling {
    fn from(scaling: Scaling) -> Self {
        let target = match scaling.aim {
            Aim::Queue(micros) => wire::Target::QueueMicros(micros),
            Aim::Latency(micros) => wire::Target::LatencyMicros(micros),
            Aim::InFlight(thousandths) => wire::Target::InFlight(decimal_of(thousandths, THOUSAND)),
            Aim::Processor(thousandths) => wire::Target::Processor(decimal_of(thousandths, THOUSAND)),
        };
        Self {
            min: scaling.min,
            max: scaling.max,
            target: Some(target),
            calm_micros: Some(scaling.calm_micros),
        }
    }
}

impl From<Scaled> for v1::Scaled {
    fn from(scaled: Scaled) -> Self {
        Self {
            replicas: scaled.replicas,
            history: all(scaled.history),
        }
    }
}

impl From<ScaledAt> for v1::scaled::Change {
    fn from(change: ScaledAt) -> Self {
        Self {
            at_micros: change.at.micros(),
            replicas: change.replicas,
            reason: change.reason,
        }
    }
}
