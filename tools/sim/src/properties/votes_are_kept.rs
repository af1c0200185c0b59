//! A granted vote survives a restart, and the node never grants a lower vote afterwards.
//!
//! Votes are ordered by term and then by candidate. Responses within one incarnation may be sent in any order, so votes are only
//! compared across restarts.

use std::collections::BTreeMap;

use covey_state::NodeId;

use super::{Property, Scene};
use crate::event::Event;

/// Compares the votes of each node with those from before its restart.
#[derive(Default)]
pub(super) struct VotesAreKept {
    /// The highest vote that each node has granted.
    given: BTreeMap<NodeId, (u64, NodeId)>,
    /// The highest vote that each node had granted when it started.
    before: BTreeMap<NodeId, (u64, NodeId)>,
}

impl Property for VotesAreKept {
    fn name(&self) -> &'static str {
        "votes are kept"
    }

    fn check(&mut self, scene: &Scene<'_>) -> Result<(), String> {
        for event in scene.events {
            match event {
                Event::Granted {
                    node,
                    term,
                    candidate,
                } => {
                    let vote = (*term, *candidate);
                    if let Some(before) = self.before.get(node).filter(|before| vote < **before) {
                        return Err(format!(
                            "{node} votes for {vote:?} but has voted for {before:?} before its restart"
                        ));
                    }
                    let newest = self.given.entry(*node).or_insert(vote);
                    *newest = (*newest).max(vote);
                }
                Event::Started { node, durable, .. } => {
                    let held = durable.candidate.map(|candidate| (durable.term, candidate));
                    let newest = self.given.get(node).copied();
                    if held < newest {
                        return Err(format!(
                            "{node} starts with the vote {held:?} but has granted {newest:?}"
                        ));
                    }
                    if let Some(held) = held {
                        self.before.insert(*node, held);
                    }
                }
                Event::Forgot { node } => {
                    self.given.remove(node);
                    self.before.remove(node);
                }
                Event::Stopped { .. }
                | Event::VotersAsked { .. }
                | Event::Placed { .. }
                | Event::LetGo { .. }
                | Event::Applied(_)
                | Event::Appended(_)
                | Event::Asked { .. }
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
    use crate::moment::Moment;

    const NODE: NodeId = NodeId::new(1);

    fn check(page: &mut VotesAreKept, event: Event) -> Result<(), String> {
        page.check(&Scene {
            now: Moment::START,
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
    fn a_vote_is_neither_lost_by_a_start_nor_followed_by_a_lower_one() {
        let mut page = VotesAreKept::default();
        assert!(check(&mut page, granted(5)).is_ok());
        assert!(check(&mut page, started(4)).unwrap_err().contains("has granted"));
        assert!(check(&mut page, started(5)).is_ok());
        assert!(
            check(&mut page, granted(4))
                .unwrap_err()
                .contains("before its restart")
        );
        assert!(check(&mut page, granted(6)).is_ok());
    }
}
