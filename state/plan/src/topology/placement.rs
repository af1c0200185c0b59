//! Updates group placements by compare-and-set, so that the later of two concurrent planners gets a conflict.
//!
//! Invariants: a placement is internally consistent; an uncreated group's only voter is the node that will create it; a pinned
//! placement satisfies the group's policy at least as well as the one it replaces. (The planner drops a pin when it has to move
//! the group.)

use std::ops::ControlFlow;

use covey_placement::score;
use covey_state::id::{GroupId, NodeId};
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::{conflict, ensure, invalid, wrong_state};
use covey_state::machine::version::ClusterFeature;
use covey_state::record::Record;
use covey_state::topology::namespace::Policy;
use covey_state::topology::{Node, NodeState, Placement};

use crate::draft::{Draft, PlanError, PlanResult};
use crate::topology;
use crate::topology::{namespace, regions};

/// Sets the desired members of a group.
pub(crate) fn set(draft: &mut Draft<'_>, group: GroupId, expected: u64, placement: &Placement) -> PlanResult {
    let current = existing(draft, group)?;
    if current.revision != expected {
        let name = group.to_string();
        let found = current.revision.to_string();
        return Err(conflict("placement", &name, expected.to_string(), found).into());
    }
    check_consistent(draft, group, placement)?;
    regions::check_placement(draft, group, &current, placement)?;
    if !current.is_created() {
        ensure(placement.voters.len() == 1, "placement.voters", || {
            format!("group {group} has not been made yet, so only the node that is to make it votes")
        })?;
    }
    check_pinned(draft, group, &current, placement)?;
    let updated = Placement {
        revision: current.revision,
        maker: current.maker,
        ..placement.clone()
    };
    if updated == current {
        return Ok(CommandOutput::Number(current.revision));
    }
    let revision = current.revision + 1;
    draft.put(Key::Placement(group), Placement { revision, ..updated });
    Ok(CommandOutput::Number(revision))
}

/// Records that a group has been created by its only voter. Any other node gets a conflict, so that it discards the group that it
/// has begun to create.
pub(crate) fn mark_created(draft: &mut Draft<'_>, group: GroupId, node: NodeId) -> PlanResult {
    let current = existing(draft, group)?;
    match current.maker.or(current.voters.first().copied()) {
        Some(creator) if creator == node => {}
        other => {
            let creator = other.map_or_else(String::new, |node| node.to_string());
            return Err(conflict("maker of group", &group.to_string(), node.to_string(), creator).into());
        }
    }
    if current.is_created() {
        return Ok(CommandOutput::Number(current.revision));
    }
    let revision = current.revision + 1;
    draft.put(
        Key::Placement(group),
        Placement {
            revision,
            maker: Some(node),
            ..current
        },
    );
    Ok(CommandOutput::Number(revision))
}

/// The placement of a group that exists.
fn existing(draft: &Draft<'_>, group: GroupId) -> Result<Placement, PlanError> {
    draft.cluster()?;
    draft.require(&Key::Placement(group), "group", &group.to_string())
}

pub(crate) fn check_consistent(
    draft: &Draft<'_>,
    group: GroupId,
    placement: &Placement,
) -> Result<(), PlanError> {
    ensure(placement.voters.len() % 2 == 1, "placement.voters", || {
        format!("{} voters are not an odd number", placement.voters.len())
    })?;
    if let Some(both) = placement.voters.intersection(&placement.learners).next() {
        return Err(invalid("placement.learners", format!("{both} is a voter too")).into());
    }
    if let Some(leader) = placement.preferred_leader {
        let votes = placement.voters.contains(&leader);
        ensure(votes, "placement.preferred_leader", || {
            format!("{leader} is no voter")
        })?;
    }
    for node in placement.members() {
        let is_control_learner = group == GroupId::CONTROL && !placement.voters.contains(&node);
        if topology::require_node(draft, node)?.serves_only && !is_control_learner {
            let hint = "choose a node that holds data";
            return Err(wrong_state("node", &node.to_string(), "there only to serve models", hint).into());
        }
    }
    Ok(())
}

/// Rejects a pinned placement that satisfies the policy worse than the current placement.
fn check_pinned(
    draft: &Draft<'_>,
    group: GroupId,
    current: &Placement,
    placement: &Placement,
) -> Result<(), PlanError> {
    let policy = namespace::policy_of(draft, group)?;
    if placement.pins.replicas {
        ensure(
            placement.voters.len() >= current.voters.len(),
            "placement.voters",
            || {
                format!(
                    "{} voters are fewer than the {} there are",
                    placement.voters.len(),
                    current.voters.len()
                )
            },
        )?;
        // Every node follows the control group regardless of its state, so these learners are not moves.
        let is_control = group == GroupId::CONTROL && draft.version.supports(ClusterFeature::ReplicaRoles);
        let mut moved: Vec<_> = placement.voters.iter().copied().collect();
        if !is_control {
            moved.extend(placement.learners.iter().copied());
        }
        for node in moved.into_iter().filter(|node| !current.contains(*node)) {
            let state = topology::require_node(draft, node)?.state;
            if state != NodeState::Active {
                let hint = "replicas are moved to active nodes";
                return Err(wrong_state("node", &node.to_string(), state.to_string(), hint).into());
            }
        }
        if placement.voters.len() == current.voters.len() {
            check_policy_not_weakened(draft, &policy, current, placement)?;
        }
    }
    // A returning pinned leader was validated when it was pinned.
    let has_returned = current.absent_leader.is_some() && placement.preferred_leader == current.absent_leader;
    if placement.pins.leader && placement.preferred_leader != current.preferred_leader && !has_returned {
        check_leader(draft, &policy, placement)?;
    }
    Ok(())
}

fn check_policy_not_weakened(
    draft: &Draft<'_>,
    policy: &Policy,
    current: &Placement,
    placement: &Placement,
) -> Result<(), PlanError> {
    let nodes = topology::nodes(draft)?;
    let score_of = |members: &Placement| {
        let voters = nodes.iter().filter(|node| members.voters.contains(&node.id));
        score(policy, voters)
    };
    ensure(
        score_of(placement) >= score_of(current),
        "placement.voters",
        || format!("the voters would keep the group's policy ({policy}) worse than they do now"),
    )?;
    Ok(())
}

fn check_leader(draft: &Draft<'_>, policy: &Policy, placement: &Placement) -> Result<(), PlanError> {
    let nodes = topology::nodes(draft)?;
    let is_in_home_region = |node: &&Node| Some(node.region.as_str()) == policy.home();
    let home_voters = nodes
        .iter()
        .filter(|node| placement.voters.contains(&node.id) && node.state == NodeState::Active)
        .filter(is_in_home_region);
    let home_voters: Vec<NodeId> = home_voters.map(|node| node.id).collect();
    let is_eligible = |leader| home_voters.is_empty() || home_voters.contains(&leader);
    ensure(
        placement.preferred_leader.is_some_and(is_eligible),
        "placement.preferred_leader",
        || {
            let home = policy.home().unwrap_or_default();
            let names: Vec<String> = home_voters.iter().map(NodeId::to_string).collect();
            format!(
                "the group is led from its home region `{home}`: by {}",
                names.join(" or ")
            )
        },
    )?;
    Ok(())
}

/// The groups whose placement contains a node.
pub(crate) fn groups_of(draft: &Draft<'_>, id: NodeId) -> Result<Vec<GroupId>, Fault> {
    let mut groups = Vec::new();
    draft.scan(&Key::Placement(GroupId::CONTROL), &mut |key, record| {
        let (Key::Placement(group), Record::Placement(placement)) = (key, record) else {
            return ControlFlow::Break(());
        };
        if placement.contains(id) {
            groups.push(group);
        }
        ControlFlow::Continue(())
    })?;
    Ok(groups)
}

/// Stores the first placement of a new group, whose only voter will create it.
pub(crate) fn assign_creator(draft: &mut Draft<'_>, group: GroupId, creator: NodeId) {
    let placement = Placement {
        revision: 1,
        voters: [creator].into(),
        preferred_leader: Some(creator),
        ..Placement::default()
    };
    draft.put(Key::Placement(group), placement);
}
