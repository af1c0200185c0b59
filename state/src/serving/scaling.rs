//! Autoscaling: computes a deployment's replica count from its load. Pure, with integer arithmetic only.
//!
//! Goals, in priority order: stay within `min` and `max`; scale up as soon as the target is missed; scale down only after a
//! stabilization window, and by at most half at a time; the same load gives the same count.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::time_span::MINUTE;

/// Default scale-down stabilization window, in microseconds.
pub const STABILIZATION_MICROS_DEFAULT: i64 = MINUTE;
/// Scaling events retained per deployment; the oldest are dropped first.
pub const SCALING_HISTORY_MAX: usize = 50;

/// The per-replica metric target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum ScalingMetric {
    /// Mean queue time, in microseconds.
    #[n(0)]
    Queue(#[n(0)] u64),
    /// Queued and in-progress requests, in thousandths.
    #[n(1)]
    InFlight(#[n(0)] u64),
    /// Mean latency, in microseconds.
    #[n(2)]
    Latency(#[n(0)] u64),
    /// CPU usage, in millicores.
    #[n(3)]
    Processor(#[n(0)] u64),
}

/// An autoscaling policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Scaling {
    /// Minimum replicas; 0 lets an idle deployment scale to zero.
    #[n(0)]
    pub min: u32,
    /// Maximum replicas.
    #[n(1)]
    pub max: u32,
    /// The per-replica metric target.
    #[n(2)]
    pub aim: ScalingMetric,
    /// Scale-down stabilization window, in microseconds.
    #[n(3)]
    pub calm_micros: i64,
}

/// A deployment's load across all replicas since the last sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Load {
    /// Completed requests.
    pub completed: u64,
    /// Their total queue time, in microseconds.
    pub queue_micros: u64,
    /// Their total latency, in microseconds.
    pub latency_micros: u64,
    /// Average number of queued and in-progress requests.
    pub in_flight: u64,
    /// CPU usage, in millicores.
    pub cpu_millicores: u64,
    /// Whether requests went unserved because there is no replica.
    pub has_unserved_requests: bool,
}

/// A load-driven change to the replica count.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct ScalingChange {
    /// The expected current count.
    #[n(0)]
    pub from: u32,
    /// The new count.
    #[n(1)]
    pub to: u32,
    #[n(2)]
    pub reason: String,
}

/// The autoscaling state of a deployment with [`Scaling`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct AutoscalingState {
    /// The current replica count.
    #[n(0)]
    pub replicas: u32,
    /// Recent scaling events, oldest first.
    #[n(1)]
    pub history: Vec<ScalingRecord>,
}

/// A past change to the replica count.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ScalingRecord {
    /// When, by the clock of the control group.
    #[n(0)]
    pub at: Timestamp,
    /// The new count.
    #[n(1)]
    pub replicas: u32,
    #[n(2)]
    pub reason: String,
}

impl Scaling {
    /// The initial replica count.
    pub fn initial_replicas(&self) -> u32 {
        self.min.max(1)
    }

    /// The replica count that this load needs, given the current count, with the reason.
    pub fn recommend(&self, replicas: u32, load: &Load) -> (u32, String) {
        if load.completed == 0 && load.in_flight == 0 {
            return if load.has_unserved_requests {
                (self.clamp_replicas(replicas.max(1)), "somebody asks".to_owned())
            } else {
                (self.clamp_replicas(replicas / 2), "nobody asks".to_owned())
            };
        }
        let mean = |sum: u64| sum / load.completed.max(1);
        let (observed, target, unit) = match self.aim {
            ScalingMetric::Queue(target) => (mean(load.queue_micros), target, "us in the queue"),
            ScalingMetric::Latency(target) => (mean(load.latency_micros), target, "us for an answer"),
            ScalingMetric::Processor(target) => {
                let per_replica = load.cpu_millicores / u64::from(replicas.max(1));
                (per_replica, target, "thousandths of a processor at each replica")
            }
            ScalingMetric::InFlight(target) => {
                let per_replica = load.in_flight.saturating_mul(1_000) / u64::from(replicas.max(1));
                (
                    per_replica,
                    target,
                    "thousandths of a request in flight at each replica",
                )
            }
        };
        let reason = format!("{observed} {unit}, wanted are {target}");
        let current = u64::from(replicas.max(1));
        let desired = current.saturating_mul(observed).div_ceil(target.max(1));
        // Queues grow faster than load, so one sample can at most double or halve the count.
        let desired = desired.clamp(current.div_ceil(2), current * 2);
        let is_within_tolerance =
            observed.saturating_mul(10) <= target.saturating_mul(11) && desired >= current;
        let desired = if is_within_tolerance { current } else { desired };
        (
            self.clamp_replicas(u32::try_from(desired).unwrap_or(u32::MAX)),
            reason,
        )
    }

    /// Returns the new replica count. `recommendations` holds timestamped recommendations, oldest first; the last is current.
    pub fn decide(&self, replicas: u32, recommendations: &[(Timestamp, u32)]) -> u32 {
        let Some((now, last)) = recommendations.last().copied() else {
            return self.clamp_replicas(replicas);
        };
        if last >= replicas {
            return self.clamp_replicas(last);
        }
        let window_start = now.plus_micros(-self.calm_micros);
        let has_full_window = recommendations
            .first()
            .is_some_and(|(first, _)| *first <= window_start);
        let recent = recommendations.iter().filter(|(at, _)| *at >= window_start);
        match recent.map(|(_, recommendations)| *recommendations).max() {
            Some(highest) if has_full_window => self.clamp_replicas(highest.min(replicas)),
            _ => self.clamp_replicas(replicas),
        }
    }

    fn clamp_replicas(&self, replicas: u32) -> u32 {
        replicas.clamp(self.min, self.max.max(self.min))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time_span::SECOND;

    const SCALING: Scaling = Scaling {
        min: 0,
        max: 20,
        aim: ScalingMetric::Queue(5_000),
        calm_micros: 60 * SECOND,
    };

    /// 100 requests, each queued for `micros`.
    fn queued_load(micros: u64) -> Load {
        Load {
            completed: 100,
            queue_micros: 100 * micros,
            in_flight: 1,
            ..Load::default()
        }
    }

    fn needed(replicas: u32, load: &Load) -> u32 {
        SCALING.recommend(replicas, load).0
    }

    #[test]
    fn missed_target_scales_up_unless_within_tolerance() {
        assert_eq!(needed(4, &queued_load(7_500)), 6);
        assert_eq!(needed(4, &queued_load(5_400)), 4);
        assert_eq!(needed(4, &queued_load(900_000)), 8, "twice as many at a time");
        assert_eq!(needed(16, &queued_load(900_000)), 20, "never more than declared");
        assert_eq!(needed(4, &queued_load(100)), 2, "half as many at a time");
        let (_, reason) = SCALING.recommend(4, &queued_load(7_500));
        assert_eq!(reason, "7500 us in the queue, wanted are 5000");
    }

    #[test]
    fn in_flight_requests_are_divided_among_replicas() {
        let scaling = Scaling {
            aim: ScalingMetric::InFlight(2_000),
            ..SCALING
        };
        let load = Load {
            in_flight: 12,
            ..Load::default()
        };
        assert_eq!(scaling.recommend(4, &load).0, 6);
        assert_eq!(scaling.recommend(6, &load).0, 6);
    }

    #[test]
    fn cpu_usage_is_divided_among_replicas() {
        let scaling = Scaling {
            aim: ScalingMetric::Processor(500),
            ..SCALING
        };
        let load = Load {
            cpu_millicores: 3_000,
            ..queued_load(0)
        };
        assert_eq!([4, 6, 12].map(|now| scaling.recommend(now, &load).0), [6, 6, 6]);
    }

    #[test]
    fn idle_deployment_scales_to_zero_and_back_on_first_request() {
        assert_eq!(needed(1, &Load::default()), 0);
        let missed = Load {
            has_unserved_requests: true,
            ..Load::default()
        };
        assert_eq!(needed(0, &missed), 1);
        let never_none = Scaling { min: 2, ..SCALING };
        assert_eq!(never_none.recommend(2, &Load::default()).0, 2);
    }

    #[test]
    fn scales_up_immediately_and_down_after_stabilization() {
        let samples = |needed: &[(i64, u32)]| {
            let at = |(second, needed): &(i64, u32)| (Timestamp::from_micros(second * SECOND), *needed);
            needed.iter().map(at).collect::<Vec<_>>()
        };
        assert_eq!(SCALING.decide(4, &samples(&[(0, 8)])), 8);
        assert_eq!(
            SCALING.decide(4, &samples(&[(0, 2), (30, 2)])),
            4,
            "the stabilization window is not full yet"
        );
        assert_eq!(SCALING.decide(4, &samples(&[(0, 2), (30, 3), (60, 2)])), 3);
        assert_eq!(SCALING.decide(4, &samples(&[(0, 4), (30, 2), (61, 2)])), 2);
    }
}
