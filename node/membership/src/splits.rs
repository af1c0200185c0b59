//! Admin operations on shard splits (`docs/internals/design/placement.md`). They only record the intent in the control group: its leader reserves further
//! splits (`planner`), and the leader of each parent carries one out (`coordinator`).

mod coordinator;
mod planner;

use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::machine::output::CommandOutput;
use covey_state::topology::split::{AutoSplit, Shard, SplitCommand};
use covey_state::{Command, GroupId, Rejection};

use super::admin::{REPORT_TIMEOUT, fresh_catalog};
use super::report::Reports;

/// Maximum number of splits in progress in a cluster.
const PENDING_MAX: usize = 4;
/// The number of groups at which automatic splits of a namespace stop, unless it is set.
const AUTO_GROUPS_MAX_DEFAULT: u64 = 256;

/// Starts to split a group, unless it is being split. Returns the new group.
pub async fn split_group(context: &Context, caller: &Caller, group: GroupId) -> Result<u64, Failure> {
    let catalog = fresh_catalog(context, caller).await?;
    if !catalog.placements.contains_key(&group) {
        return Err(Failure::not_found("group", group.to_string()));
    }
    let shard = shard_of(&catalog, group)
        .ok_or_else(|| Failure::invalid("group", format!("{group} is not a data group")))?;
    if let Some(child) = catalog.slots.pending.get(&group) {
        return Ok(child.get());
    }
    if catalog.slots.pending.len() >= PENDING_MAX {
        let state = format!("waiting for {PENDING_MAX} other splits");
        return Err(wrong_state(group, state, "try again when one has finished"));
    }
    let reports = Reports::gather(context, caller, &catalog, REPORT_TIMEOUT).await;
    check_disk_space(&reports, group)?;
    propose(
        context,
        caller,
        GroupId::CONTROL,
        SplitCommand::Reserve(group, shard),
    )
    .await
}

/// Sets the number of groups that a namespace is split into.
pub async fn split_namespace(
    context: &Context,
    caller: &Caller,
    request: v1::SplitNamespaceRequest,
) -> Result<(), Failure> {
    let root = first_group(context, caller, &request.name).await?;
    let step = SplitCommand::SetTarget(root, request.groups);
    propose(context, caller, GroupId::CONTROL, step).await.map(drop)
}

/// Sets a namespace's thresholds for automatic splits, or turns them off.
pub async fn set_auto_split(
    context: &Context,
    caller: &Caller,
    request: v1::SetAutoSplitRequest,
) -> Result<(), Failure> {
    let root = first_group(context, caller, &request.name).await?;
    let auto = request.auto_split.map(|auto| AutoSplit {
        bytes: auto.bytes,
        load: auto.load,
        groups_max: auto.max_groups.unwrap_or(AUTO_GROUPS_MAX_DEFAULT),
    });
    let step = SplitCommand::SetAuto(root, auto);
    propose(context, caller, GroupId::CONTROL, step).await.map(drop)
}

/// The slots of a data group according to the catalog.
pub(crate) fn shard_of(catalog: &ControlState, group: GroupId) -> Option<Shard> {
    catalog.slots.shard(catalog.namespace_of(group)?.span, group)
}

/// Fails if a group does not exist. Waits for a new group whose cut is not published yet.
pub(crate) async fn wait_until_placed(
    context: &Context,
    caller: &Caller,
    group: GroupId,
) -> Result<(), Failure> {
    let is_placed = |catalog: &ControlState| catalog.placements.contains_key(&group);
    if is_placed(&context.control.current()) {
        return Ok(());
    }
    let fresh = fresh_catalog(context, caller).await?;
    if !is_placed(&fresh) && fresh.slots.pending.values().all(|child| *child != group) {
        return Err(Failure::not_found("group", group.to_string()));
    }
    context.control.wait_for(is_placed, caller.deadline).await?;
    Ok(())
}

async fn first_group(context: &Context, caller: &Caller, name: &str) -> Result<GroupId, Failure> {
    let catalog = fresh_catalog(context, caller).await?;
    let namespace = catalog.namespaces.get(name).filter(|it| !it.is_deleted());
    let namespace = namespace.ok_or_else(|| Failure::not_found("namespace", name.to_owned()))?;
    Ok(GroupId::new(namespace.span.first))
}

/// Proposes a step, and returns the number in its response or 0.
async fn propose(
    context: &Context,
    caller: &Caller,
    group: GroupId,
    step: SplitCommand,
) -> Result<u64, Failure> {
    let proposal = context.groups.propose_unique(caller, group, Command::Split(step));
    Ok(match proposal.await?.response {
        CommandOutput::Number(number) => number,
        _ => 0,
    })
}

/// Requires each replica's node to have as much free space as the replica's size: half for the copy, and half for compactions.
fn check_disk_space(reports: &Reports, group: GroupId) -> Result<(), Failure> {
    for (node, replica) in reports.replicas().filter(|(_, it)| it.group == group.get()) {
        let Some(machine) = reports.machine(node).filter(|machine| machine.disk_bytes > 0) else {
            continue;
        };
        if machine.disk_full || machine.disk_free_bytes < replica.bytes {
            let bytes = replica.bytes;
            let free = machine.disk_free_bytes;
            let state =
                format!("too large to split on node {node}: it has {bytes} bytes, and {free} are free");
            return Err(wrong_state(
                group,
                state,
                "free disk space there, or move the replica",
            ));
        }
    }
    Ok(())
}

fn wrong_state(group: GroupId, state: String, hint: &str) -> Failure {
    Failure::Rejected(Rejection::WrongState {
        kind: "group".to_owned(),
        name: group.to_string(),
        state,
        hint: hint.to_owned(),
    })
}
