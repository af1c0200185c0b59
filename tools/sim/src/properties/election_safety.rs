//! No node leads twice from one election: after a restart, it must be elected again.
//!
//! The consensus library orders votes by term and then by candidate. So in one term, a candidate with a higher id may win after
//! one with a lower id, as it would in a later term. Only the pair of term and candidate is unique.

use std::collections::BTreeMap;

use covey_cluster::Role;
use covey_state::NodeId;

use super::{Property, StepView};

/// Checks that only one incarnation of a node leads in a term.
#[derive(Default)]
pub(super) struct ElectionSafety {
    /// The incarnation of the node that led in a term.
    leaders: BTreeMap<(u64, NodeId), u64>,
}

impl Property for ElectionSafety {
    fn name(&self) -> &'static str {
        "election safety"
    }

    fn check(&mut self, step: &StepView<'_>) -> Result<(), String> {
        for node in step.nodes.iter().filter(|node| node.status.role == Role::Leader) {
            let term = node.status.term;
            let incarnation = node.incarnation;
            let first = *self.leaders.entry((term, node.node)).or_insert(incarnation);
            if first != incarnation {
                return Err(format!(
                    "{} leads term {term} in incarnation {incarnation}, but was elected in incarnation {first}",
                    node.node
                ));
            }
        }
        Ok(())
    }
}
