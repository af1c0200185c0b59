//! Measures the write outage after a kill: the time until every group that held rows before the kill has acknowledged a write
//! that was sent after it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use covey_proto::v1;

/// Waits for the first write of every group after a kill.
#[derive(Debug)]
pub(super) struct Failover {
    killed_at: Instant,
    pending: BTreeSet<u64>,
}

impl Failover {
    /// Begins with the groups that have acknowledged writes before, and with the time of the kill.
    pub(super) fn new(groups: impl IntoIterator<Item = u64>, killed_at: Instant) -> Self {
        Self {
            killed_at,
            pending: groups.into_iter().collect(),
        }
    }

    /// Registers an acknowledged write, with the times at which it was sent and acknowledged, and the log positions of its rows.
    /// Returns the time since the kill if this write completes the set of groups.
    pub(super) fn record_ack(
        &mut self,
        sent: Instant,
        acknowledged: Instant,
        positions: &[v1::LogPosition],
    ) -> Option<Duration> {
        if sent < self.killed_at || self.pending.is_empty() {
            return None;
        }
        positions.iter().for_each(|position| {
            self.pending.remove(&position.group);
        });
        self.pending
            .is_empty()
            .then(|| acknowledged.duration_since(self.killed_at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_ends_when_every_group_acknowledges_a_write_sent_after_the_kill() {
        let killed = Instant::now();
        let later = |ms| killed + Duration::from_millis(ms);
        let groups = |groups: &[u64]| -> Vec<v1::LogPosition> {
            let position = |group: &u64| v1::LogPosition {
                cluster: 0,
                group: *group,
                index: 7,
            };
            groups.iter().map(position).collect()
        };
        let before = killed.checked_sub(Duration::from_millis(1)).unwrap();
        let mut failover = Failover::new([1, 2, 3], killed);
        assert_eq!(failover.record_ack(before, later(9), &groups(&[1, 2, 3])), None);
        assert_eq!(failover.record_ack(later(1), later(20), &groups(&[1, 3])), None);
        assert_eq!(
            failover.record_ack(later(2), later(30), &groups(&[2])),
            Some(Duration::from_millis(30))
        );
        assert_eq!(failover.record_ack(later(3), later(40), &groups(&[2])), None);
    }
}
