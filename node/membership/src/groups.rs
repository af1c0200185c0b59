//! Admin operations on groups: show, move a replica, transfer leadership and rebalance.

use std::collections::BTreeMap;

use covey_placement::{moves, place};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::id::ParseIdError;
use covey_state::topology::{Pins, Placement};
use covey_state::{Command, GroupId, NodeId};

use super::admin::{REPORT_TIMEOUT, fresh_catalog};
use super::plan::{build_problem, propose_placements};
use super::report::{Reports, is_settled};
use super::splits::shard_of;

/// Describes one group: its placement and current replicas.
pub async fn show(context: &Context, caller: &Caller, group: GroupId) -> Result<v1::GroupDetail, Failure> {
    let catalog = fresh_catalog(context, caller).await?;
    let placement = placement_of(&catalog, group)?;
    let reports = Reports::gather(context, caller, &catalog, REPORT_TIMEOUT).await;
    let settled = reports
        .leaders()
        .get(&group)
        .is_some_and(|leader| is_settled(leader, placement));
    let namespace = catalog.namespace_of(group);
    let replicas = reports.into_replicas().into_iter();
    Ok(v1::GroupDetail {
        group: group.get(),
        namespace: namespace
            .map(|namespace| namespace.name.clone())
            .unwrap_or_default(),
        policy: namespace
            .map(|namespace| namespace.policy.clone())
            .unwrap_or_default()
            .to_string(),
        placement: Some(placement.clone().into()),
        settled,
        slots: shard_of(&catalog, group)
            .map(|shard| shard.to_string())
            .unwrap_or_default(),
        parent: catalog.slots.origin(group).map_or(0, |cut| cut.parent.get()),
        splitting_into: catalog.slots.pending.get(&group).map_or(0, |child| child.get()),
        replicas: replicas.filter(|replica| replica.group == group.get()).collect(),
    })
}

/// Moves a replica of a group from one node to another.
pub async fn move_replica(
    context: &Context,
    caller: &Caller,
    request: v1::MoveReplicaRequest,
) -> Result<v1::GroupDetail, Failure> {
    let group = GroupId::new(request.group);
    let from = parse_node_id(&request.from, "from")?;
    let to = parse_node_id(&request.to, "to")?;
    let catalog = fresh_catalog(context, caller).await?;
    let current = placement_of(&catalog, group)?;
    if !current.contains(from) {
        let holders: Vec<String> = current.members().map(|node| node.to_string()).collect();
        let reason = format!(
            "{from} has no replica of {group}, whose replicas are on {}",
            holders.join(", ")
        );
        return Err(Failure::invalid("from", reason));
    }
    if current.voters.contains(&to) || (current.learners.contains(&to) && current.learners.contains(&from)) {
        return Err(Failure::invalid(
            "to",
            format!("{to} has a replica of {group} already"),
        ));
    }
    let region = |node: NodeId| catalog.nodes.get(&node).map(|current| current.region.as_str());
    if current.learners.contains(&from) && region(from) != region(to) {
        let reason = format!("{to} is not in the region of {from}, whose learner it would take");
        return Err(Failure::invalid("to", reason));
    }
    let mut moved = Placement {
        pins: Pins {
            replicas: true,
            ..current.pins
        },
        ..current.clone()
    };
    moved.learners.remove(&to);
    if moved.voters.remove(&from) {
        moved.voters.insert(to);
    }
    if moved.learners.remove(&from) {
        moved.learners.insert(to);
    }
    if moved.preferred_leader == Some(from) {
        moved.preferred_leader = None;
        moved.pins.leader = false;
    }
    moved.absent_leader = moved.absent_leader.filter(|leader| *leader != from);
    set_placement(context, caller, group, current.revision, moved).await
}

/// Makes a voter the preferred leader of a group, so that it leads whenever it can.
pub async fn transfer_leader(
    context: &Context,
    caller: &Caller,
    request: v1::TransferLeaderRequest,
) -> Result<v1::GroupDetail, Failure> {
    let group = GroupId::new(request.group);
    let to = parse_node_id(&request.to, "to")?;
    let catalog = fresh_catalog(context, caller).await?;
    let current = placement_of(&catalog, group)?;
    if !current.voters.contains(&to) {
        let voters: Vec<String> = current.voters.iter().map(NodeId::to_string).collect();
        let reason = format!(
            "{to} does not vote in {group}, whose voters are {}",
            voters.join(", ")
        );
        return Err(Failure::invalid("to", reason));
    }
    let pins = Pins {
        leader: true,
        ..current.pins
    };
    let updated = Placement {
        preferred_leader: Some(to),
        pins,
        absent_leader: None,
        ..current.clone()
    };
    set_placement(context, caller, group, current.revision, updated).await
}

/// Replans all groups. Returns the moves with their reasons, and applies them unless this is a dry run.
pub async fn rebalance(
    context: &Context,
    caller: &Caller,
    dry_run: bool,
) -> Result<v1::RebalanceReply, Failure> {
    let catalog = fresh_catalog(context, caller).await?;
    let reports = Reports::gather(context, caller, &catalog, REPORT_TIMEOUT).await;
    let observed = reports
        .observed()
        .ok_or_else(|| Failure::unavailable("the leader of the control group"))?;
    let problem = build_problem(&catalog, &observed)
        .ok_or_else(|| Failure::unavailable("the cluster, which is being created,"))?;
    let before = catalog.placements;
    let unpin = |(group, current): (&GroupId, &Placement)| {
        let weight = problem
            .groups
            .get(group)
            .map_or(current.weight, |demand| demand.weight);
        (
            *group,
            Placement {
                weight,
                pins: Pins::default(),
                absent_leader: None,
                ..current.clone()
            },
        )
    };
    let start: BTreeMap<GroupId, Placement> = before.iter().map(unpin).collect();
    let (after, moves) = context
        .compute
        .run_now({
            let before = before.clone();
            move || {
                let after = place(&problem, &start);
                let moves = moves(&problem, &before, &after);
                (after, moves)
            }
        })
        .await;
    if !dry_run {
        // A placement that differs only in its revision has not changed.
        let changed = after.into_iter().filter(|(group, planned)| {
            let current = before.get(group);
            current.is_none_or(|current| {
                Placement {
                    revision: current.revision,
                    ..planned.clone()
                } != *current
            })
        });
        propose_placements(context, caller, &before, changed.collect()).await?;
    }
    Ok(v1::RebalanceReply {
        moves: moves.into_iter().map(Into::into).collect(),
    })
}

async fn set_placement(
    context: &Context,
    caller: &Caller,
    group: GroupId,
    expected: u64,
    placement: Placement,
) -> Result<v1::GroupDetail, Failure> {
    let command = Command::SetPlacement {
        group,
        expected,
        placement,
    };
    context
        .groups
        .propose_unique(caller, GroupId::CONTROL, command)
        .await?;
    show(context, caller, group).await
}

fn placement_of(catalog: &ControlState, group: GroupId) -> Result<&Placement, Failure> {
    let current = catalog.placements.get(&group);
    current.ok_or_else(|| Failure::not_found("group", group.to_string()))
}

fn parse_node_id(text: &str, field: &str) -> Result<NodeId, Failure> {
    text.parse()
        .map_err(|error: ParseIdError| Failure::invalid(field, error.to_string()))
}
