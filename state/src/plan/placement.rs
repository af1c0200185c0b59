//! Updates group placements by compare-and-set, so that the later of two concurrent planners gets a conflict.
//!
//! Invariants: a placement is internally consistent; an uncreated group's only voter is the node that will create it; a pinned
//! placement satisfies the group's policy at least as well as the one it replaces. (The planner drops a pin when it has to move
//! the group.)

use std::ops::ControlFlow;

use crate::answer::Answer;
use crate::id::{GroupId, NodeId};
use crate::key::Key;
use crate::namespace::Policy;
use crate::placement::score;
use crate::plan::draft::{Decided, Draft, Stop};
use crate::plan::field::{conflict, ensure, invalid, wrong_state};
use crate::plan::{namespace, topology};
use crate::record::Record;
use crate::state_reader::Fault;
use crate::topology::{Node, NodeState, Placement};
use crate::version::ClusterVersion;

/// Sets the desired members of a group.
pub(super) fn set(draft: &mut Draft<'_>, group: GroupId, expected: u64, placement: &Placement) -> Decided {
    let known = existing(draft, group)?;
    if known.revision != expected {
        let (name, found) = (group.to_string(), known.revision.to_string());
        return Err(conflict("placement", &name, expected.to_string(), found).into());
    }
    check_sound(draft, group, placement)?;
    if !known.is_made() {
        ensure(placement.voters.len() == 1, "placement.voters", || {
            format!("group {group} has not been made yet, so only the node that is to make it votes")
        })?;
    }
    check_pinned(draft, group, &known, placement)?;
    let decided = Placement {
        revision: known.revision,
        maker: known.maker,
        ..placement.clone()
    };
    if decided == known {
        return Ok(Answer::Number(known.revision));
    }
    let revision = known.revision + 1;
    draft.put(Key::Placement(group), Placement { revision, ..decided });
    Ok(Answer::Number(revision))
}

/// Records that a group has been created by its only voter. Any other node gets a conflict, so that it discards the group that it
/// has begun to create.
pub(super) fn found(draft: &mut Draft<'_>, group: GroupId, node: NodeId) -> Decided {
    let known = existing(draft, group)?;
    match known.maker.or(known.voters.first().copied()) {
        Some(maker) if maker == node => {}
        other => {
            let maker = other.map_or_else(String::new, |node| node.to_string());
            return Err(conflict("maker of group", &group.to_string(), node.to_string(), maker).into());
        }
    }
    if known.is_made() {
        return Ok(Answer::Number(known.revision));
    }
    let revision = known.revision + 1;
    draft.put(
        Key::Placement(group),
        Placement {
            revision,
            maker: Some(node),
            ..known
        },
    );
    Ok(Answer::Number(revision))
}

/// The placement of a group that exists.
fn existing(draft: &Draft<'_>, group: GroupId) -> Result<Placement, Stop> {
    topology::cluster(draft)?;
    draft.need(&Key::Placement(group), "group", &group.to_string())
}

fn check_sound(draft: &Draft<'_>, group: GroupId, placement: &Placement) -> Result<(), Stop> {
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
        let only_follows = group == GroupId::CONTROL && !placement.voters.contains(&node);
        if topology::present(draft, node)?.serves_only && !only_follows {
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
    known: &Placement,
    placement: &Placement,
) -> Result<(), Stop> {
    let policy = namespace::policy_of(draft, group)?;
    if placement.pins.replicas {
        ensure(
            placement.voters.len() >= known.voters.len(),
            "placement.voters",
            || {
                format!(
                    "{} voters are fewer than the {} there are",
                    placement.voters.len(),
                    known.voters.len()
                )
            },
        )?;
        // Every node follows the control group regardless of its state, so these learners are not moves.
        let follows = group == GroupId::CONTROL && draft.version >= ClusterVersion::V2;
        let followers = placement.learners.iter().filter(|_| !follows);
        let moved = placement.voters.iter().chain(followers).copied();
        for node in moved.filter(|node| !known.holds(*node)) {
            let state = topology::present(draft, node)?.state;
            if state != NodeState::Active {
                let hint = "replicas are moved to active nodes";
                return Err(wrong_state("node", &node.to_string(), state.to_string(), hint).into());
            }
        }
        if placement.voters.len() == known.voters.len() {
            check_kept(draft, &policy, known, placement)?;
        }
    }
    // A returning pinned leader was validated when it was pinned.
    let is_back = known.absent_leader.is_some() && placement.preferred_leader == known.absent_leader;
    if placement.pins.leader && placement.preferred_leader != known.preferred_leader && !is_back {
        check_leader(draft, &policy, placement)?;
    }
    Ok(())
}

fn check_kept(
    draft: &Draft<'_>,
    policy: &Policy,
    known: &Placement,
    placement: &Placement,
) -> Result<(), Stop> {
    let nodes = topology::nodes(draft)?;
    let of = |members: &Placement| {
        let voters = nodes.iter().filter(|node| members.voters.contains(&node.id));
        score(policy, voters)
    };
    ensure(of(placement) >= of(known), "placement.voters", || {
        format!("the voters would keep the group's policy ({policy}) worse than they do now")
    })?;
    Ok(())
}

fn check_leader(draft: &Draft<'_>, policy: &Policy, placement: &Placement) -> Result<(), Stop> {
    let nodes = topology::nodes(draft)?;
    let at_home = |node: &&Node| Some(node.region.as_str()) == policy.home();
    let home_voters = nodes
        .iter()
        .filter(|node| placement.voters.contains(&node.id) && node.state == NodeState::Active)
        .filter(at_home);
    let home_voters: Vec<NodeId> = home_voters.map(|node| node.id).collect();
    let fits = |leader| home_voters.is_empty() || home_voters.contains(&leader);
    ensure(
        placement.preferred_leader.is_some_and(fits),
        "placement.preferred_leader",
        || {
            let home = policy.home().unwrap_or_default();
            let named: Vec<String> = home_voters.iter().map(NodeId::to_string).collect();
            format!(
                "the group is led from its home region `{home}`: by {}",
                named.join(" or ")
            )
        },
    )?;
    Ok(())
}

/// The groups whose placement contains a node.
pub(super) fn groups_of(draft: &Draft<'_>, id: NodeId) -> Result<Vec<GroupId>, Fault> {
    let mut groups = Vec::new();
    draft.scan(&Key::Placement(GroupId::CONTROL), &mut |key, record| {
        let (Key::Placement(group), Record::Placement(placement)) = (key, record) else {
            return ControlFlow::Break(());
        };
        if placement.holds(id) {
            groups.push(group);
        }
        ControlFlow::Continue(())
    })?;
    Ok(groups)
}

/// Stores the first placement of a new group, whose only voter will create it.
pub(super) fn appoint(draft: &mut Draft<'_>, group: GroupId, maker: NodeId) {
    let placement = Placement {
        revision: 1,
        voters: [maker].into(),
        preferred_leader: Some(maker),
        ..Placement::default()
    };
    draft.put(Key::Placement(group), placement);
}
