//! A read includes every write acknowledged earlier than its reported staleness, and a bounded read's staleness is within its
//! bound.

use std::time::Duration;

use covey_cluster::Consistency;

use super::{HighWaterMarks, Property, StepView, appends, reads};
use crate::sim_time::SimTime;

/// Compares the reads with the appends that were acknowledged before.
#[derive(Default)]
pub(super) struct BoundedReads {
    floors: HighWaterMarks,
}

/// Tolerance for the length of a step and for the clocks, which count in milliseconds.
const SLACK_MS: u64 = 10;

impl Property for BoundedReads {
    fn name(&self) -> &'static str {
        "bounded reads"
    }

    fn check(&mut self, step: &StepView<'_>) -> Result<(), String> {
        for append in appends(step) {
            self.floors.record(&append.model, append.answered, append.number);
        }
        for read in reads(step) {
            if let Consistency::Bounded(bound) = read.consistency
                && read.staleness > bound
            {
                return Err(format!("{read:?} is older than its bound"));
            }
            if read.staleness == Duration::MAX {
                continue;
            }
            let age_ms = u64::try_from(read.staleness.as_millis()).unwrap_or(u64::MAX / 8);
            // Leader and follower each measure their part of the age with their own clock.
            let skew_ms = (age_ms as f64 * 3.0 * step.skew).ceil() as u64;
            let age_ms = age_ms + skew_ms + SLACK_MS;
            let cutoff = SimTime::from_ms(read.answered.ms_since(SimTime::from_ms(age_ms)));
            let floor = self.floors.before(&read.model, cutoff);
            if read.staleness > Duration::ZERO && read.count < floor {
                return Err(format!(
                    "{read:?} although version {floor} was acknowledged before {cutoff}"
                ));
            }
        }
        Ok(())
    }
}
