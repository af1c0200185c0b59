//! The last quorum confirmation of each local replica, and its stored form. No I/O.
//!
//! Invariant: a confirmation applies only to a state that includes its log index, so a replica that lost entries in a power
//! failure or is being rebuilt has unknown staleness.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_state::{GroupId, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// How long a quorum that a peer has seen counts as present. This spans three polls.
const PEER_QUORUM_TTL: Duration = Duration::from_secs(6);
/// How much later than this node a peer must have seen a quorum. The survivors of an outage lose it at about the same time.
const ISOLATION_MARGIN: Duration = Duration::from_secs(3);

/// The time since an event, which may precede the origin of the monotonic clock. [`Duration::MAX`] means unknown.
#[derive(Debug, Clone, Copy)]
pub(super) struct Age {
    age: Duration,
    measured: Instant,
}

/// The confirmations of this node's replicas, and the latest one of the control group on any peer.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    /// For each group, a log index that includes every write acknowledged longer ago than the age.
    local: BTreeMap<GroupId, (u64, Age)>,
    peer: Option<Age>,
}

/// [`Confirmations`] in wall-clock time, which outlasts the process.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct StoredConfirmations {
    saved_at_micros: i64,
    groups: Vec<StoredConfirmation>,
}

#[derive(Debug, Serialize, Deserialize)]
struct StoredConfirmation {
    group: u64,
    index: u64,
    staleness_micros: u64,
}

impl Age {
    pub(super) const fn new(age: Duration, measured: Instant) -> Self {
        Self { age, measured }
    }

    pub(super) fn at(self, now: Instant) -> Duration {
        self.age
            .saturating_add(now.saturating_duration_since(self.measured))
    }

    fn is_later_than(self, other: Self) -> bool {
        let now = self.measured.max(other.measured);
        self.at(now) < other.at(now)
    }
}

impl Confirmations {
    /// Records a confirmation, unless it is unknown or a later one is recorded.
    pub(super) fn record(&mut self, group: GroupId, index: u64, age: Age) {
        let is_later = self
            .local
            .get(&group)
            .is_none_or(|(_, last)| age.is_later_than(*last));
        if is_later && age.age != Duration::MAX {
            self.local.insert(group, (index, age));
        }
    }

    /// Records when a peer last saw a quorum of the control group.
    pub(super) fn record_peer(&mut self, age: Age) {
        if self.peer.is_none_or(|last| age.is_later_than(last)) {
            self.peer = Some(age);
        }
    }

    /// An upper bound on the staleness of a state that has applied `index`.
    pub(super) fn staleness(&self, group: GroupId, index: u64, now: Instant) -> Duration {
        match self.local.get(&group) {
            Some((confirmed, age)) if *confirmed <= index => age.at(now),
            _ => Duration::MAX,
        }
    }

    /// The time since this node last saw a quorum of the control group.
    pub(super) fn control_staleness(&self, now: Instant) -> Duration {
        self.staleness(GroupId::CONTROL, u64::MAX, now)
    }

    /// Whether a peer has recently seen a quorum of the control group.
    pub(super) fn peer_has_quorum(&self, now: Instant) -> bool {
        self.peer.is_some_and(|peer| peer.at(now) < PEER_QUORUM_TTL)
    }

    /// Whether the control group has continued without this node.
    pub(super) fn is_isolated(&self, now: Instant) -> bool {
        let is_ahead =
            |peer: Age| peer.at(now).saturating_add(ISOLATION_MARGIN) < self.control_staleness(now);
        self.peer_has_quorum(now) && self.peer.is_some_and(is_ahead)
    }

    /// The stored form, given the current time of both clocks.
    pub(super) fn store(&self, wall: Timestamp, now: Instant) -> StoredConfirmations {
        let groups = self.local.iter().map(|(group, (index, age))| StoredConfirmation {
            group: group.get(),
            index: *index,
            staleness_micros: u64::try_from(age.at(now).as_micros()).unwrap_or(u64::MAX),
        });
        StoredConfirmations {
            saved_at_micros: wall.micros(),
            groups: groups.collect(),
        }
    }

    /// Adds the downtime to stored confirmations. Discards them if the wall clock is now earlier than when they were stored.
    pub(super) fn load(stored: &StoredConfirmations, wall: Timestamp, now: Instant) -> Self {
        let mut confirmations = Self::default();
        if let Ok(downtime) = u64::try_from(wall.micros().saturating_sub(stored.saved_at_micros)) {
            for entry in &stored.groups {
                let age = Duration::from_micros(entry.staleness_micros.saturating_add(downtime));
                confirmations.record(GroupId::new(entry.group), entry.index, Age::new(age, now));
            }
        }
        confirmations
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId::CONTROL;

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    fn wall(seconds: i64) -> Timestamp {
        Timestamp::from_micros(seconds * 1_000_000)
    }

    fn confirmed_at(now: Instant) -> Confirmations {
        let mut confirmations = Confirmations::default();
        confirmations.record(GROUP, 7, Age::new(Duration::ZERO, now));
        confirmations
    }

    #[test]
    fn staleness_includes_the_downtime() {
        let now = Instant::now();
        let stored = confirmed_at(now).store(wall(100), now + seconds(4));
        let loaded = Confirmations::load(&stored, wall(160), now);
        assert_eq!(loaded.staleness(GROUP, 7, now + seconds(1)), seconds(65));
    }

    #[test]
    fn staleness_is_unknown_after_lost_entries_or_a_clock_that_went_back() {
        let now = Instant::now();
        let stored = confirmed_at(now).store(wall(100), now);
        let staleness = |at, index| Confirmations::load(&stored, wall(at), now).staleness(GROUP, index, now);
        assert_eq!(staleness(101, 6), Duration::MAX);
        assert_eq!(staleness(99, 7), Duration::MAX);
    }

    #[test]
    fn an_earlier_or_unknown_confirmation_is_ignored() {
        let now = Instant::now();
        let mut confirmations = confirmed_at(now);
        confirmations.record(GROUP, 8, Age::new(Duration::MAX, now + seconds(1)));
        confirmations.record(GROUP, 8, Age::new(seconds(9), now + seconds(1)));
        assert_eq!(confirmations.staleness(GROUP, 7, now + seconds(2)), seconds(2));
    }

    #[test]
    fn a_node_is_isolated_only_while_a_peer_has_a_later_quorum() {
        let now = Instant::now();
        let mut confirmations = confirmed_at(now);
        confirmations.record_peer(Age::new(seconds(3), now + seconds(4)));
        assert!(
            !confirmations.is_isolated(now + seconds(4)),
            "both lost the quorum"
        );
        confirmations.record_peer(Age::new(Duration::ZERO, now + seconds(4)));
        assert!(confirmations.is_isolated(now + seconds(5)));
        assert!(
            !confirmations.is_isolated(now + seconds(11)),
            "the peer lost it too"
        );
    }
}
