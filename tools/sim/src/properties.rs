//! The properties that must hold after every step, one per file.

mod applied_index;
mod applied_once;
mod bounded_reads;
mod commit_stability;
mod election_safety;
mod leader_completeness;
mod linearizable_reads;
mod log_matching;
mod membership_safety;
mod monotonic_reads;
mod replication_factor;
mod split_safety;
mod state_machine_safety;
mod vote_durability;
mod window_counts;

use std::collections::{BTreeMap, BTreeSet};

use covey_cluster::GroupStatus;
use covey_proto::peer::v1 as wire;
use covey_state::NodeId;
use covey_storage::GroupLog;

pub(crate) use self::split_safety::SplitSafety;
use crate::event::{Appended, Event, Read};
use crate::sim_time::SimTime;

/// A property violation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{property}: {details}")]
pub struct Violation {
    /// The name of the property.
    pub property: &'static str,
    /// What was observed.
    pub details: String,
}

/// A node's observable state.
pub struct ObservedNode {
    pub node: NodeId,
    /// The number of times that it has started.
    pub incarnation: u64,
    /// Its own status.
    pub status: GroupStatus,
    pub log: GroupLog,
}

/// The state of the simulation after a step.
pub struct StepView<'a> {
    /// The time.
    pub now: SimTime,
    /// The events of the step, in order.
    pub events: &'a [Event],
    /// The running nodes.
    pub nodes: &'a [ObservedNode],
    /// The maximum clock rate skew, as a fraction.
    pub skew: f64,
    /// The number of voters when there are no faults.
    pub replication: usize,
}

/// An invariant that must hold after every step.
pub trait Property {
    /// Its name.
    fn name(&self) -> &'static str;

    /// Checks a step; the error says what was observed.
    fn check(&mut self, scene: &StepView<'_>) -> Result<(), String>;
}

/// All properties of one group.
pub struct Properties(Vec<Box<dyn Property>>);

impl Default for Properties {
    fn default() -> Self {
        Self(vec![
            Box::new(election_safety::ElectionSafety::default()),
            Box::new(vote_durability::VoteDurability::default()),
            Box::new(commit_stability::CommitStability::default()),
            Box::new(membership_safety::MembershipSafety::default()),
            Box::new(replication_factor::MinimumVoters::default()),
            Box::new(log_matching::LogMatching::default()),
            Box::new(leader_completeness::LeaderCompleteness::default()),
            Box::new(state_machine_safety::StateMachineSafety::default()),
            Box::new(applied_index::AppliedIndexConsistency::default()),
            Box::new(applied_once::AppliedOnce::default()),
            Box::new(linearizable_reads::LinearizableReads::default()),
            Box::new(monotonic_reads::MonotonicReads::default()),
            Box::new(bounded_reads::BoundedReads::default()),
            Box::new(window_counts::WindowCountConsistency::default()),
        ])
    }
}

impl Properties {
    pub fn check(&mut self, step: &StepView<'_>) -> Result<(), Violation> {
        for property in &mut self.0 {
            let name = property.name();
            property.check(step).map_err(|details| Violation {
                property: name,
                details,
            })?;
        }
        Ok(())
    }
}

/// For each model, the highest version that had been acknowledged or read at each point in time.
#[derive(Debug, Default)]
struct HighWaterMarks(BTreeMap<String, BTreeMap<SimTime, u64>>);

impl HighWaterMarks {
    /// Records that version `number` was known at time `at`.
    fn record(&mut self, model: &str, at: SimTime, number: u64) {
        let floors = self.0.entry(model.to_owned()).or_default();
        if floors.last_key_value().is_none_or(|(_, floor)| *floor < number) {
            floors.insert(at, number);
        }
    }

    /// The highest version known before `at`.
    fn before(&self, model: &str, at: SimTime) -> u64 {
        let floors = self.0.get(model);
        let floor = floors.and_then(|floors| floors.range(..at).next_back());
        floor.map_or(0, |(_, floor)| *floor)
    }
}

/// A term and the node that was elected in it.
type Election = (u64, NodeId);

/// The fingerprint by which log entries are compared: the election that they come from, and the checksum of their bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Fingerprint {
    election: Election,
    checksum: u32,
}

/// The fingerprints of the entries in `from..=to` that are in a node's log.
fn fingerprints(node: &ObservedNode, from: u64, to: u64) -> Result<Vec<(u64, Fingerprint)>, String> {
    let result = entries(node, from, to)?
        .into_iter()
        .map(|(index, checksum, entry)| {
            let id = entry.log_id.unwrap_or_default();
            let election = (id.term, NodeId::new(id.leader));
            (index, Fingerprint { election, checksum })
        });
    Ok(result.collect())
}

/// The entries themselves, each with its index and the checksum of its bytes.
fn entries(node: &ObservedNode, from: u64, to: u64) -> Result<Vec<(u64, u32, wire::Entry)>, String> {
    let mut found = Vec::new();
    let mut next = from;
    while next <= to {
        let read = node.log.read(next..to + 1, usize::MAX);
        let entries = read.map_err(|error| format!("{} cannot read entry {next}: {error}", node.node))?;
        let Some(last) = entries.last() else { break };
        next = last.index + 1;
        for entry in &entries {
            let decoded = crate::node::unseal(&entry.bytes).map_err(|error| error.to_string())?;
            found.push((entry.index, crc32c::crc32c(&entry.bytes), decoded));
        }
    }
    Ok(found)
}

type VoterConfig = BTreeSet<NodeId>;

/// Builds voter sets from node IDs.
#[cfg(test)]
fn voter_configs<const N: usize>(configs: [&[u64]; N]) -> BTreeSet<VoterConfig> {
    let config = |voters: &[u64]| voters.iter().copied().map(NodeId::new).collect();
    configs.into_iter().map(config).collect()
}

/// Memberships by log index. Each has two voter sets during joint consensus.
type Memberships = Vec<(u64, BTreeSet<VoterConfig>)>;

/// The memberships in entries `from..=to` of a node's log, and whether all of those entries are present.
fn memberships(node: &ObservedNode, from: u64, to: u64) -> Result<(bool, Memberships), String> {
    let config = |voters: &wire::VoterSet| voters.nodes.iter().copied().map(NodeId::new).collect();
    let found = entries(node, from, to)?;
    let complete = found.first().is_some_and(|(index, ..)| *index == from);
    let memberships = found
        .into_iter()
        .filter_map(|(index, _, entry)| match entry.payload {
            Some(wire::entry::Payload::Membership(membership)) => {
                Some((index, membership.configs.iter().map(config).collect()))
            }
            _ => None,
        });
    Ok((complete, memberships.collect()))
}

/// The appends and reads among the events.
fn appends<'a>(step: &'a StepView<'_>) -> impl Iterator<Item = &'a Appended> {
    step.events.iter().filter_map(|event| match event {
        Event::Appended(appended) => Some(appended),
        _ => None,
    })
}

fn reads<'a>(step: &'a StepView<'_>) -> impl Iterator<Item = &'a Read> {
    step.events.iter().filter_map(|event| match event {
        Event::Read(read) => Some(read),
        _ => None,
    })
}
