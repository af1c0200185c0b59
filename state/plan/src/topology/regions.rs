//! Keeps the replicas of a restricted namespace in its regions.
//!
//! Invariant: no node outside a namespace's regions is added to its groups.

use covey_placement::{feasible, largest_odd};
use covey_state::id::GroupId;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_limit, check_token, ensure, invalid, wrong_state};
use covey_state::topology::namespace::{Namespace, Policy};
use covey_state::topology::regions::{REGIONS_MAX, Regions};
use covey_state::topology::{Node, Placement};

use crate::draft::{Draft, PlanError};
use crate::topology;
use crate::topology::{namespace, placement};

/// Checks that the nodes in `regions` suffice for a namespace's policy, and for as many voters as its groups have now.
pub(crate) fn check_regions(
    draft: &Draft<'_>,
    policy: &Policy,
    regions: &Regions,
    existing: Option<&Namespace>,
) -> Result<(), PlanError> {
    if regions.is_anywhere() {
        return Ok(());
    }
    let names = regions.names();
    let nodes = topology::nodes(draft)?;
    check_limit(names.len(), REGIONS_MAX, "regions of a namespace")?;
    names.iter().try_for_each(|name| check_token("regions", name))?;
    if let Some(home) = policy.home() {
        ensure(regions.admits(home), "home", || {
            format!("`{home}` is outside {regions}")
        })?;
    }
    let active = |regions: &Regions| inside(regions, &nodes).filter(|node| node.accepts_data()).count();
    ensure(active(regions) > 0, "regions", || {
        format!("no active node is in {regions}")
    })?;
    feasible(policy, inside(regions, &nodes))
        .map_err(|reason| invalid("policy", format!("within {regions}: {reason}")))?;
    let Some(existing) = existing else {
        return Ok(());
    };
    let desired = policy.voters(draft.cluster()?.replication_factor as usize);
    let [before, after] = [&existing.regions, regions].map(|it| largest_odd(desired.min(active(it))));
    ensure(after >= before, "regions", || {
        format!("each group would have {after} of {before} voters within {regions}: add nodes there first")
    })?;
    Ok(())
}

/// The nodes in these regions.
pub(crate) fn inside<'a>(regions: &'a Regions, nodes: &'a [Node]) -> impl Iterator<Item = &'a Node> {
    nodes.iter().filter(|node| regions.admits(&node.region))
}

/// Rejects a placement that adds a node outside the regions of the group's namespace.
pub(crate) fn check_placement(
    draft: &Draft<'_>,
    group: GroupId,
    current: &Placement,
    next: &Placement,
) -> Result<(), PlanError> {
    let Some(owner) = namespace::of_group(draft, group)? else {
        return Ok(());
    };
    let promoted = next.voters.difference(&current.voters).copied();
    for id in promoted.chain(next.members().filter(|id| !current.contains(*id))) {
        let node = topology::require_node(draft, id)?;
        if !owner.regions.admits(&node.region) {
            return Err(outside(&node, &owner, "choose a node there").into());
        }
    }
    Ok(())
}

/// Rejects a new region label that would put a node's replicas outside their regions.
pub(crate) fn check_relabeled(draft: &Draft<'_>, before: &Node, after: &Node) -> Result<(), PlanError> {
    if before.region == after.region {
        return Ok(());
    }
    for group in placement::groups_of(draft, before.id)? {
        if let Some(owner) = namespace::of_group(draft, group)?
            && owner.regions.admits(&before.region)
            && !owner.regions.admits(&after.region)
        {
            let hint = format!(
                "it has a replica of group {group}, so start it with --region {}, or decommission it first",
                before.region
            );
            return Err(outside(after, &owner, &hint).into());
        }
    }
    Ok(())
}

fn outside(node: &Node, owner: &Namespace, hint: &str) -> Rejection {
    let state = format!(
        "in region {}, but namespace `{}` is restricted to {}",
        node.region, owner.name, owner.regions
    );
    wrong_state("node", &node.id.to_string(), state, hint)
}
