//! Replaces a node that has lost its data directory (`docs/internals/design/recovery.md`).
//!
//! Invariants: the new node has a new ID, so no group counts it as the voter that it replaces; the former node is removed and
//! fenced in the same entry; every placement keeps its number of voters.

use std::collections::BTreeSet;

use covey_state::id::{GroupId, NodeId};
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::wrong_state;
use covey_state::topology::{Node, NodeSpec, NodeState, Placement};

use crate::draft::{Draft, PlanError, PlanResult};
use crate::topology::{check_binary, check_spec, check_unique, new_node, placement, require_node};

/// Assigns a joining node its id, and the replicas of the node whose address it has.
pub(crate) fn replace(draft: &mut Draft<'_>, former: NodeId, spec: &NodeSpec) -> PlanResult {
    let mut cluster = draft.cluster()?;
    let lost = require_node(draft, former)?;
    check_spec(spec)?;
    check_binary(&cluster, spec)?;
    lost.check_replacement(spec)?;
    check_unique(draft, spec, Some(former))?;

    let id = NodeId::new(cluster.next_node);
    for group in placement::groups_of(draft, former)? {
        hand_over(draft, group, former, id)?;
    }
    let state = NodeState::Removed;
    draft.put(Key::Node(former), Node { state, ..lost });
    let node = new_node(draft, id, spec);
    draft.put(Key::Node(id), node);
    cluster.next_node += 1;
    cluster.recoveries.fenced.insert(former);
    draft.put(Key::Cluster, cluster);
    Ok(CommandOutput::Node(id))
}

/// Gives `new` the roles that `former` has in a group's placement, including its pins.
fn hand_over(draft: &mut Draft<'_>, group: GroupId, former: NodeId, new: NodeId) -> Result<(), PlanError> {
    let current: Placement = draft.require(&Key::Placement(group), "group", &group.to_string())?;
    if current.is_created() && current.voters == BTreeSet::from([former]) {
        let state = format!("the only voter of {group}");
        let hint = "start it with its data directory, or run `covey recover groups`";
        return Err(wrong_state("node", &former.to_string(), state, hint).into());
    }
    let successor = |node: NodeId| if node == former { new } else { node };
    let updated = Placement {
        revision: current.revision + 1,
        voters: current.voters.iter().copied().map(successor).collect(),
        learners: current.learners.iter().copied().map(successor).collect(),
        preferred_leader: current.preferred_leader.map(successor),
        absent_leader: current.absent_leader.map(successor),
        ..current
    };
    draft.put(Key::Placement(group), updated);
    Ok(())
}
