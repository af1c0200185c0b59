//! Decides from the replicas on the reachable nodes whether a log entry may be skipped. Pure.
//!
//! A skip has two steps. First each replica *holds* the entry, after which it cannot apply it, whichever binary it runs. Once a
//! majority of the voters holds it, the skip is *decided*, and each replica that learns of this skips the entry.
//!
//! Invariant: if one replica skips an entry, those that apply it are a minority. They are rebuilt.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use covey_state::NodeId;

/// What a replica has done with an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum EntryState {
    /// The node has no replica, or its log lacks the entry.
    #[default]
    Absent,
    /// Its log has an entry at that index, which may not be committed.
    Pending,
    /// Applying it has panicked.
    Stopped,
    /// It is held for a skip.
    Held,
    Skipped,
    Applied,
}

/// One replica's report about an entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicaEntry {
    pub state: EntryState,
    /// The entry's term, if it is in the log and not applied.
    pub term: u64,
    /// The voters just before the entry, two sets during a change. Empty unless the replica's state ends there.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// What the request does, if it is in the log and not applied.
    pub summary: String,
}

/// The reports of the reachable nodes about one entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EntrySurvey(pub BTreeMap<NodeId, ReplicaEntry>);

/// Why an entry cannot be skipped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// The replica on this node has applied it.
    Applied(NodeId),
    /// No replica has stopped at it.
    NotStopped,
    /// Too few voters have it. These do not respond, or lack it.
    NoMajority(BTreeSet<NodeId>),
}

impl EntrySurvey {
    /// The report of a replica that has stopped at the entry or holds it. Its entry is the committed one.
    pub fn witness(&self) -> Option<&ReplicaEntry> {
        let mut reports = self.0.values();
        reports.find(|it| matches!(it.state, EntryState::Stopped | EntryState::Held))
    }

    /// Checks that the entry may be skipped.
    ///
    /// # Errors
    /// When a skip is neither decided nor allowed.
    pub fn check(&self) -> Result<(), Obstacle> {
        if self.is_decided() {
            return Ok(());
        }
        if let Some((node, _)) = self.0.iter().find(|(_, it)| it.state == EntryState::Applied) {
            return Err(Obstacle::Applied(*node));
        }
        let term = self.witness().ok_or(Obstacle::NotStopped)?.term;
        let can_hold = |it: &ReplicaEntry| it.state != EntryState::Absent && it.term == term;
        if self.has_majority(can_hold) {
            return Ok(());
        }
        let voters = self.voters().iter().flatten().copied();
        let missing = voters.filter(|node| !self.0.get(node).is_some_and(can_hold));
        Err(Obstacle::NoMajority(missing.collect()))
    }

    /// Whether every replica must skip the entry.
    pub fn is_decided(&self) -> bool {
        let is_skipped = self.0.values().any(|it| it.state == EntryState::Skipped);
        is_skipped || self.has_majority(|it| it.state == EntryState::Held)
    }

    /// Whether a skip can no longer be decided, so that a replica that holds the entry must apply it after all.
    pub(crate) fn is_abandoned(&self) -> bool {
        !self.is_decided() && self.has_majority(|it| it.state == EntryState::Applied)
    }

    /// The voters just before the entry, which are the same for all replicas; empty if none has reported them.
    pub fn voters(&self) -> &[BTreeSet<NodeId>] {
        let mut reported = self.0.values().map(|it| it.voters.as_slice());
        reported.find(|voters| !voters.is_empty()).unwrap_or_default()
    }

    fn has_majority(&self, counts: impl Fn(&ReplicaEntry) -> bool) -> bool {
        let is_counted = |node: &&NodeId| self.0.get(node).is_some_and(&counts);
        let is_majority = |set: &BTreeSet<NodeId>| 2 * set.iter().filter(is_counted).count() > set.len();
        !self.voters().is_empty() && self.voters().iter().all(is_majority)
    }
}

impl fmt::Display for EntryState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Absent => "absent",
            Self::Pending => "pending",
            Self::Stopped => "stopped",
            Self::Held => "held",
            Self::Skipped => "skipped",
            Self::Applied => "applied",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::EntryState::{Absent, Applied, Held, Pending, Skipped, Stopped};
    use super::*;

    fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId::new).collect()
    }

    /// The reports of nodes 1, 2 and so on. The voters are 1, 2 and 3.
    fn survey(states: &[EntryState]) -> EntrySurvey {
        let report = |state: &EntryState| ReplicaEntry {
            state: *state,
            term: 2,
            voters: vec![nodes(&[1, 2, 3])],
            summary: String::new(),
        };
        EntrySurvey((1..).map(NodeId::new).zip(states.iter().map(report)).collect())
    }

    #[test]
    fn skip_needs_a_stopped_replica_a_majority_and_no_replica_that_has_applied() {
        assert_eq!(survey(&[Stopped, Pending]).check(), Ok(()));
        assert_eq!(survey(&[Held, Stopped, Absent]).check(), Ok(()));
        assert_eq!(survey(&[Pending, Pending]).check(), Err(Obstacle::NotStopped));
        let applied = Err(Obstacle::Applied(NodeId::new(4)));
        assert_eq!(survey(&[Stopped, Stopped, Stopped, Applied]).check(), applied);
        let alone = Err(Obstacle::NoMajority(nodes(&[2, 3])));
        assert_eq!(survey(&[Stopped, Absent]).check(), alone);
        let mut other_entry = survey(&[Stopped, Pending]);
        other_entry.0.get_mut(&NodeId::new(2)).unwrap().term = 1;
        assert_eq!(other_entry.check(), alone);
    }

    #[test]
    fn only_a_majority_of_each_voter_set_decides_or_abandons_a_skip() {
        let outcome = |survey: EntrySurvey| (survey.is_decided(), survey.is_abandoned());
        assert_eq!(outcome(survey(&[Held, Held, Applied])), (true, false));
        assert_eq!(outcome(survey(&[Stopped, Skipped])), (true, false));
        assert_eq!(outcome(survey(&[Held, Applied, Applied])), (false, true));
        assert_eq!(outcome(survey(&[Held, Applied])), (false, false));
        assert_eq!(outcome(survey(&[Held, Stopped, Stopped, Held])), (false, false));
        let mut joint = survey(&[Held, Held, Stopped, Stopped]);
        for report in joint.0.values_mut() {
            report.voters.push(nodes(&[2, 3, 4]));
        }
        assert_eq!(outcome(joint), (false, false));
    }
}
