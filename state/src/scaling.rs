//! Autoscaling: how many replicas a deployment needs for its load. Pure, and without floating-point numbers.
//!
//! Wanted properties, in this order: never fewer than `min` nor more than `max`; more as soon as the target is missed; fewer only when
//! fewer were enough for a while, and then at most half of them at a time; the same number for the same load.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::window::MINUTE;

/// How long fewer replicas must be enough, if the declaration does not say, in microseconds.
pub const CALM_MICROS_DEFAULT: i64 = MINUTE;
/// The changes of the number that are kept of a deployment; the oldest go first.
pub const CHANGES_KEPT_MAX: usize = 50;

/// What each replica should come to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum Aim {
    /// The mean time that requests wait for it, in microseconds.
    #[n(0)]
    Queue(#[n(0)] u64),
    /// Requests that wait for it or are being answered by it, in thousandths.
    #[n(1)]
    InFlight(#[n(0)] u64),
    /// The mean time in which it answers, in microseconds.
    #[n(2)]
    Latency(#[n(0)] u64),
    /// The share of a processor that it keeps busy, in thousandths.
    #[n(3)]
    Processor(#[n(0)] u64),
}

/// A number of replicas that follows the load, as declared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Scaling {
    /// The fewest replicas; with 0, a deployment that nobody asks has none.
    #[n(0)]
    pub min: u32,
    /// The most replicas.
    #[n(1)]
    pub max: u32,
    /// What each replica should come to.
    #[n(2)]
    pub aim: Aim,
    /// How long fewer must be enough before there are fewer, in microseconds.
    #[n(3)]
    pub calm_micros: i64,
}

/// The load of a deployment since the last look, over all of its replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Load {
    /// Requests that were answered.
    pub answered: u64,
    /// The time that they waited for a replica, in microseconds.
    pub queue_micros: u64,
    /// The time in which they were answered, in microseconds.
    pub latency_micros: u64,
    /// Requests that waited for a replica or were being answered, on average.
    pub in_flight: u64,
    /// The processors that were kept busy, in thousandths.
    pub processors: u64,
    /// Whether somebody asks in vain, because there is no replica.
    pub is_missed: bool,
}

/// A change of the number that the load calls for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct ScalingChange {
    /// The number that this replaces.
    #[n(0)]
    pub from: u32,
    /// The new number.
    #[n(1)]
    pub to: u32,
    /// Why.
    #[n(2)]
    pub reason: String,
}

/// The number of replicas of a deployment that has [`Scaling`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Scaled {
    /// The number.
    #[n(0)]
    pub replicas: u32,
    /// Its last changes, oldest first.
    #[n(1)]
    pub history: Vec<ScaledAt>,
}

/// A change of the number.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ScaledAt {
    /// When, by the clock of the control group.
    #[n(0)]
    pub at: Timestamp,
    /// The number from then on.
    #[n(1)]
    pub replicas: u32,
    /// Why.
    #[n(2)]
    pub reason: String,
}

impl Scaling {
    /// The number that a deployment begins with.
    pub fn first(&self) -> u32 {
        self.min.max(1)
    }

    /// How many replicas this load needs, if so many carry it now, and why.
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
        // A queue grows faster than its load, so one look says too little for more than twice or less than half as many.
        let fitting = fitting.clamp(now.div_ceil(2), now * 2);
        let is_near = found.saturating_mul(10) <= wanted.saturating_mul(11) && fitting >= now;
        let fitting = if is_near { now } else { fitting };
        (self.within(u32::try_from(fitting).unwrap_or(u32::MAX)), reason)
    }

    /// The number from now on. `needed` are the numbers of the last looks with their times, oldest first; the last one is of now.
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

    /// A hundred requests that have waited so long.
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
            "it is not known for long enough"
        );
        assert_eq!(SCALING.decide(4, &looks(&[(0, 2), (30, 3), (60, 2)])), 3);
        assert_eq!(SCALING.decide(4, &looks(&[(0, 4), (30, 2), (61, 2)])), 2);
    }
}
