//! A granted vote survives a restart, and the node never grants a lower vote afterwards.
//!
//! Votes are ordered by term and then by candidate. Responses within one incarnation may be sent in any order, so votes are only
//! compared across restarts.

use std::collections::BTreeMap;

use covey_state::NodeId;

use super::{Property, StepView};
use crate::event::Event;

/// Compares the votes of each node with those from before its restart.
#[derive(Default)]
pub(super) struct VoteDurability {
    /// The highest vote that each node has granted.
    granted: BTreeMap<NodeId, (u64, NodeId)>,
    /// The highest vote that each node had granted when it started.
    at_start: BTreeMap<NodeId, (u64, NodeId)>,
}

impl Property for VoteDurability {
    fn name(&self) -> &'static str {
        "votes are kept"
    }

    fn check(&mut self, step: &StepView<'_>) -> Result<(), String> {
        for event in step.events {
            match event {
                Event::Granted {
                    node,
                    term,
                    candidate,
                } => {
                    let vote = (*term, *candidate);
                    if let Some(before) = self.at_start.get(node).filter(|before| vote < **before) {
                        return Err(format!(
                            "{node} votes for {vote:?} but has voted for {before:?} before its restart"
                        ));
                    }
                    let newest = self.granted.entry(*node).or_insert(vote);
                    *newest = (*newest).max(vote);
                }
                Event::Started { node, durable, .. } => {
                    let stored = durable.candidate.map(|candidate| (durable.term, candidate));
                    let newest = self.granted.get(node).copied();
                    if stored < newest {
                        return Err(format!(
                            "{node} starts with the vote {stored:?} but has granted {newest:?}"
                        ));
                    }
                    if let Some(stored) = stored {
                        self.at_start.insert(*node, stored);
                    }
                }
                Event::Forgot { node } => {
                    self.granted.remove(node);
                    self.at_start.remove(node);
                }
                Event::Stopped { .. }
                | Event::VotersRequested { .. }
                | Event::Placed { .. }
                | Event::LetGo { .. }
                | Event::Applied(_)
                | Event::Appended(_)
                | Event::Requested { .. }
                | Event::Counted(_)
                | Event::Read(_)
                | Event::Recounted(_) => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::Durable;
    use crate::sim_time::SimTime;

    const NODE: NodeId = NodeId::new(1);

    fn check(property: &mut VoteDurability, event: Event) -> Result<(), String> {
        property.check(&StepView {
            now: SimTime::START,
            events: &[event],
            nodes: &[],
            skew: 0.0,
            replication: 3,
        })
    }

    fn granted(term: u64) -> Event {
        Event::Granted {
            node: NODE,
            term,
            candidate: NodeId::new(2),
        }
    }

    fn started(term: u64) -> Event {
        Event::Started {
            node: NODE,
            incarnation: 1,
            durable: Durable {
                term,
                candidate: Some(NodeId::new(2)),
                ..Durable::default()
            },
        }
    }

    #[test]
    fn vote_survives_a_restart_and_never_regresses() {
        let mut property = VoteDurability::default();
        assert!(check(&mut property, granted(5)).is_ok());
        assert!(
            check(&mut property, started(4))
                .unwrap_err()
                .contains("has granted")
        );
        assert!(check(&mut property, started(5)).is_ok());
        assert!(
            check(&mut property, granted(4))
                .unwrap_err()
                .contains("before its restart")
        );
        assert!(check(&mut property, granted(6)).is_ok());
    }
}
