//! Validates an autoscaling policy.

use crate::machine::rejection::Rejection;
use crate::machine::validation::ensure;
use crate::serving::checks::REPLICAS_MAX;
use crate::serving::scaling::{Scaling, ScalingMetric};

/// Validates an autoscaling policy.
pub(super) fn check(scaling: &Scaling) -> Result<(), Rejection> {
    ensure((1..=REPLICAS_MAX).contains(&scaling.max), "scaling.max", || {
        format!("{} is not a number from 1 to {REPLICAS_MAX}", scaling.max)
    })?;
    ensure(scaling.min <= scaling.max, "scaling.min", || {
        format!("{} is above the {} of `max`", scaling.min, scaling.max)
    })?;
    let (ScalingMetric::Queue(target)
    | ScalingMetric::InFlight(target)
    | ScalingMetric::Latency(target)
    | ScalingMetric::Processor(target)) = scaling.aim;
    ensure(target > 0, "scaling.target", || "it is not above zero".to_owned())?;
    ensure(scaling.calm_micros >= 0, "scaling.calm_micros", || {
        format!("{} is below zero", scaling.calm_micros)
    })
}
