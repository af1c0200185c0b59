//! Checks that clients do not notice splits: without other faults, no operation fails and no write waits for over a second.

use super::{DESCRIBED_MAX, linear};
use crate::history::{Call, Event, Outcome};

/// The longest time that a write may take, in microseconds.
const WRITE_US_MAX: u64 = 1_000_000;

/// Describes the operations that failed, and the slow writes. Publishing a model file takes several requests, so it has no limit.
pub(crate) fn disruptions(history: &[Event]) -> Vec<String> {
    let describe = |event: &Event| {
        let is_limited = event.call.is_write() && !matches!(event.call, Call::Publish { .. });
        let elapsed_us = event.ended_us.saturating_sub(event.called_us);
        let problem = match &event.outcome {
            Outcome::Failed { why } | Outcome::Unknown { why } => format!("failed ({why})"),
            Outcome::Ok { .. } if is_limited && elapsed_us > WRITE_US_MAX => {
                format!("took {} ms", elapsed_us / 1_000)
            }
            Outcome::Ok { .. } => return None,
        };
        Some(format!(
            "without a fault, {} {problem}",
            linear::describe_event(event)
        ))
    };
    history.iter().filter_map(describe).take(DESCRIBED_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::OpResponse;

    #[test]
    fn failed_and_slow_writes_are_disruptions() {
        let count = |ended_us, outcome| {
            let write = Event {
                client: "rows-0".to_owned(),
                node: 1,
                workload: "rows".to_owned(),
                key: "row".to_owned(),
                call: Call::Write { value: 1 },
                called_us: 0,
                ended_us,
                outcome,
            };
            disruptions(&[write]).len()
        };
        let done = || Outcome::Ok {
            answer: OpResponse::Done,
        };
        let why = "unavailable".to_owned();
        assert_eq!(count(WRITE_US_MAX, done()), 0);
        assert_eq!(count(WRITE_US_MAX + 1, done()), 1);
        assert_eq!(count(1, Outcome::Unknown { why }), 1);
    }
}
