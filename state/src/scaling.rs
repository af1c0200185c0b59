//! Autoscaling: computes a deployment's replica count from its load. Pure, with integer arithmetic only.
//!
//! Goals, in priority order: stay within `min` and `max`; scale up as soon as the target is missed; scale down only after a
//! stabilization window, and by at most half at a time; the same load gives the same count.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::window::MINUTE;

/// Default scale-down stabilization window, in microseconds.
pub const CALM_MICROS_DEFAULT: i64 = MINUTE;
/// Scaling events retained per deployment; the oldest are dropped first.
pub const CHANGES_KEPT_MAX: usize = 50;

/// The per-replica metric target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum Aim {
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
    pub aim: Aim,
    /// Scale-down stabilization window, in microseconds.
    #[n(3)]
    pub calm_micros: i64,
}

/// A deployment's load across all replicas since the last sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Load {
    /// Completed requests.
    pub answered: u64,
    /// Their total queue time, in microseconds.
    pub queue_micros: u64,
    /// Their total latency, in microseconds.
    pub latency_micros: u64,
    /// Average number of queued and in-progress requests.
    pub in_flight: u64,
    /// CPU usage, in millicores.
    pub processors: u64,
    /// Whether requests went unserved because there is no replica.
    pub is_missed: bool,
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
    /// The reason.
    #[n(2)]
    pub reason: String,
}

/// The autoscaling state of a deployment with [`Scaling`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Scaled {
    /// The current replica count.
    #[n(0)]
    pub replicas: u32,
    /// Recent scaling events, oldest first.
    #[n(1)]
    pub history: Vec<ScaledAt>,
}

/// A past change to the replica count.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ScaledAt {
    /// When, by the clock of the control group.
    #[n(0)]
    pub at: Timestamp,
    /// The new count.
    #[n(1)]
    pub replicas: u32,
    /// The reason.
    #[n(2)]
    pub reason: String,
}

impl Scaling {
    /// The initial replica count.
    pub fn first(&self) -> u32 {
        self.min.max(1)
    }

    /// The replica count that this load needs, given the current count, with the reason.
    pub fn needed(&self, replicas: u32, load: &Load) -> (u32, String) {
        if load.answered == 0 && load.in_flight == 0 {
            return match load.is_missed {
                true => (self.within(replicas.max(1)), "somebody asks".to_owned()),
                false => (self.within(replicas / 2), "nobody asks".to_owned()),
            };
        }
        let mean = |sum: u64| sum / load.answered.max(1);
        let (found, wanted, what) = match self.aim {
            Aim::Queue(wanted) => (mean(load.queue_micros), wanted, "us in the queue"),
            Aim::Latency(wanted) => (mean(load.latency_micros), wanted, "us for an answer"),
            Aim::Processor(wanted) => {
                let each = load.processors / u64::from(replicas.max(1));
                (each, wanted, "thousandths of a processor at each replica")
            }
            Aim::InFlight(wanted) => {
                let each = load.in_flight.saturating_mul(1_000) / u64::from(replicas.max(1));
                (each, wanted, "thousandths of a request in flight at each replica")
            }
        };
        let reason = format!("{found} {what}, wanted are {wanted}");
        let now = u64::from(replicas.max(1));
        let fitting = now.saturating_mul(found).div_ceil(wanted.max(1));
        // Queues grow faster than load, so one sample can at most double or halve the count.
        let fitting = fitting.clamp(now.div_ceil(2), now * 2);
        let is_near = found.saturating_mul(10) <= wanted.saturating_mul(11) && fitting >= now;
        let fitting = if is_near { now } else { fitting };
        (self.within(u32::try_from(fitting).unwrap_or(u32::MAX)), reason)
    }

    /// Returns the new replica count. `needed` holds timestamped recommendations, oldest first; the last is current.
    pub fn decide(&self, replicas: u32, needed: &[(Timestamp, u32)]) -> u32 {
        let Some((now, last)) = needed.last().copied() else {
            return self.within(replicas);
        };
        if last >= replicas {
            return self.within(last);
        }
        let begins = now.plus_micros(-self.calm_micros);
        let is_known = needed.first().is_some_and(|(first, _)| *first <= begins);
        let recent = needed.iter().filter(|(at, _)| *at >= begins);
        match recent.map(|(_, needed)| *needed).max() {
            Some(most) if is_known => self.within(most.min(replicas)),
            _ => self.within(replicas),
        }
    }

    fn within(&self, replicas: u32) -> u32 {
        replicas.clamp(self.min, self.max.max(self.min))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::window::SECOND;

    const SCALING: Scaling = Scaling {
        min: 0,
        max: 20,
        aim: Aim::Queue(5_000),
        calm_micros: 60 * SECOND,
    };

    /// 100 requests, each queued for `micros`.
    fn waited(micros: u64) -> Load {
        Load {
            answered: 100,
            queue_micros: 100 * micros,
            in_flight: 1,
            ..Load::default()
        }
    }

    fn needed(replicas: u32, load: &Load) -> u32 {
        SCALING.needed(replicas, load).0
    }

    #[test]
    fn a_missed_target_needs_more_and_one_that_is_nearly_met_changes_nothing() {
        assert_eq!(needed(4, &waited(7_500)), 6);
        assert_eq!(needed(4, &waited(5_400)), 4);
        assert_eq!(needed(4, &waited(900_000)), 8, "twice as many at a time");
        assert_eq!(needed(16, &waited(900_000)), 20, "never more than declared");
        assert_eq!(needed(4, &waited(100)), 2, "half as many at a time");
        let (_, reason) = SCALING.needed(4, &waited(7_500));
        assert_eq!(reason, "7500 us in the queue, wanted are 5000");
    }

    #[test]
    fn requests_in_flight_are_shared_out() {
        let scaling = Scaling {
            aim: Aim::InFlight(2_000),
            ..SCALING
        };
        let load = Load {
            in_flight: 12,
            ..Load::default()
        };
        assert_eq!(scaling.needed(4, &load).0, 6);
        assert_eq!(scaling.needed(6, &load).0, 6);
    }

    #[test]
    fn busy_processors_are_shared_out() {
        let scaling = Scaling {
            aim: Aim::Processor(500),
            ..SCALING
        };
        let load = Load {
            processors: 3_000,
            ..waited(0)
        };
        assert_eq!([4, 6, 12].map(|now| scaling.needed(now, &load).0), [6, 6, 6]);
    }

    #[test]
    fn without_requests_nothing_is_needed_and_the_first_one_brings_a_replica_back() {
        assert_eq!(needed(1, &Load::default()), 0);
        let missed = Load {
            is_missed: true,
            ..Load::default()
        };
        assert_eq!(needed(0, &missed), 1);
        let never_none = Scaling { min: 2, ..SCALING };
        assert_eq!(never_none.needed(2, &Load::default()).0, 2);
    }

    #[test]
    fn there_are_more_at_once_and_fewer_only_after_a_calm() {
        let looks = |needed: &[(i64, u32)]| {
            let at = |(second, needed): &(i64, u32)| (Timestamp::from_micros(second * SECOND), *needed);
            needed.iter().map(at).collect::<Vec<_>>()
        };
        assert_eq!(SCALING.decide(4, &looks(&[(0, 8)])), 8);
        assert_eq!(
            SCALING.decide(4, &looks(&[(0, 2), (30, 2)])),
            4,
            "the stabilization window is not full yet"
        );
        assert_eq!(SCALING.decide(4, &looks(&[(0, 2), (30, 3), (60, 2)])), 3);
        assert_eq!(SCALING.decide(4, &looks(&[(0, 4), (30, 2), (61, 2)])), 2);
    }
}
