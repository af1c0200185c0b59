//! Covey's state machine with a clock check before entries enter the log. Only the leader makes this check.

use bytes::Bytes;
use covey_cluster::{ClockAhead, LogPosition, PlanMachine, StateMachine};
use covey_state::{PlanFn, Request};
use covey_storage::{Error, GroupBatch};

use super::Clock;

/// Applies entries like [`PlanMachine`], and rejects entries from the future before they enter the log.
#[derive(Debug, Clone)]
pub struct TimedMachine {
    machine: PlanMachine,
    clock: Clock,
}

impl TimedMachine {
    /// A state machine that decides entries with `plan` and checks them against `clock`.
    pub const fn new(plan: PlanFn, clock: Clock) -> Self {
        Self {
            machine: PlanMachine::new(plan),
            clock,
        }
    }
}

impl StateMachine for TimedMachine {
    fn apply(&self, position: LogPosition, entry: &[u8], batch: &mut GroupBatch) -> Result<Bytes, Error> {
        self.machine.apply(position, entry, batch)
    }

    fn skip(&self, position: LogPosition, entry: &[u8], batch: &mut GroupBatch) -> Result<Bytes, Error> {
        self.machine.skip(position, entry, batch)
    }

    fn admit(&self, entry: &[u8]) -> Result<(), ClockAhead> {
        // The time of an entry that this version cannot decode is unknown, so the entry is not checked.
        Request::time_of(entry).map_or(Ok(()), |at| self.clock.admit(at))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use covey_state::{ClusterVersion, Command, NodeId, RequestId, Timestamp};

    use super::*;

    fn entry(at: Timestamp) -> Vec<u8> {
        let request = Request {
            id: RequestId::Unique(1, 0),
            at,
            by: "test".to_owned(),
            version: ClusterVersion::CURRENT,
            origin: None,
            command: Command::CreateModel {
                name: "delay".to_owned(),
                description: String::new(),
            },
        };
        request.encode()
    }

    #[tokio::test]
    async fn future_entries_are_rejected_and_past_ones_admitted() {
        let clock = Clock::new(NodeId::new(1), Duration::from_secs(10));
        let plan: PlanFn = |_, _, _| unreachable!("admission applies no entry");
        let machine = TimedMachine::new(plan, clock.clone());
        let now = clock.now();
        let day = 86_400_000_000;
        assert!(machine.admit(&entry(now.plus_micros(day))).is_err());
        for at in [now, now.plus_micros(-day)] {
            assert_eq!(machine.admit(&entry(at)), Ok(()));
        }
    }
}
