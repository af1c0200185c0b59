//! Checks that clients do not notice splits: without other faults, no operation fails and no write waits for over a second.

use super::{DESCRIBED_MAX, linear};
use crate::history::{Call, Event, Outcome};

/// The longest time that a write may take, in microseconds.
const WRITE_US_MAX: u64 = 1_000_000;

/// Describes the operations that failed, and the slow writes. Publishing a model file takes several requests, so it has no limit.
/// A backfill has none either. It may outlast its deadline, as may a push with a short one.
pub(crate) fn disruptions(history: &[Event]) -> Vec<String> {
    let describe = |event: &Event| {
        let is_limited = event.call.is_write() && !matches!(event.call, Call::Publish { .. } | Call::AddView);
        let may_time_out = matches!(
            event.call,
            Call::AddView
                | Call::PushVersion {
                    has_short_deadline: true,
                    ..
                }
        );
        let elapsed_us = event.ended_us.saturating_sub(event.called_us);
        let problem = match &event.outcome {
            Outcome::Unknown { .. } if may_time_out => return None,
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

    fn count_disruptions(call: Call, ended_us: u64, outcome: Outcome) -> usize {
        let write = Event {
            client: "rows-0".to_owned(),
            node: 1,
            workload: "rows".to_owned(),
            key: "row".to_owned(),
            call,
            called_us: 0,
            ended_us,
            outcome,
        };
        disruptions(&[write]).len()
    }

    #[test]
    fn failed_and_slow_writes_are_disruptions() {
        let count = |ended_us, outcome| count_disruptions(Call::Write { value: 1 }, ended_us, outcome);
        let done = || Outcome::Ok {
            answer: OpResponse::Done,
        };
        let why = "unavailable".to_owned();
        assert_eq!(count(WRITE_US_MAX, done()), 0);
        assert_eq!(count(WRITE_US_MAX + 1, done()), 1);
        assert_eq!(count(1, Outcome::Unknown { why }), 1);
    }

    #[test]
    fn only_backfills_and_pushes_with_a_short_deadline_may_time_out() {
        let push = |has_short_deadline| Call::PushVersion {
            id: 1,
            version: 1,
            row: None,
            has_short_deadline,
        };
        let unknown = || Outcome::Unknown {
            why: "timeout".to_owned(),
        };
        let failed = || Outcome::Failed {
            why: "rejected".to_owned(),
        };
        assert_eq!(count_disruptions(push(true), 1, unknown()), 0);
        assert_eq!(count_disruptions(push(true), 1, failed()), 1);
        assert_eq!(count_disruptions(push(false), 1, unknown()), 1);
        assert_eq!(count_disruptions(Call::AddView, 1, unknown()), 0);
        assert_eq!(count_disruptions(Call::AddView, 1, failed()), 1);
    }
}
