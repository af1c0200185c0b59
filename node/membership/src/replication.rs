//! Changes the replication factor. Checks that need node reports run here; the control group validates the rest.
//!
//! Invariant: no replica is dropped while one that may become its group's last is corrupt or unreachable.

use covey_placement::{Problem, place};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::topology::NodeState;
use covey_state::{Command, GroupId, Rejection};

use super::admin::{REPORT_TIMEOUT, fresh_catalog};
use super::plan::build_problem;
use super::report::Reports;

/// Sets the replication factor. The leader of the control group then replans the groups.
pub async fn set_factor(
    context: &Context,
    caller: &Caller,
    request: v1::SetReplicationFactorRequest,
) -> Result<v1::SetReplicationFactorReply, Failure> {
    let factor = request.replication_factor;
    let catalog = fresh_catalog(context, caller).await?;
    let reports = Reports::gather(context, caller, &catalog, REPORT_TIMEOUT).await;
    let observed = reports.observed();
    let observed = observed.ok_or_else(|| Failure::unavailable("the leader of the control group"))?;
    let mut problem = build_problem(&catalog, &observed)
        .ok_or_else(|| Failure::unavailable("the cluster, which is being created,"))?;
    let previous = problem.replication_factor;
    if factor < previous {
        if factor == 1 && !request.force {
            let hint = "make a backup, and use force";
            return Err(wrong_state(
                "replication factor",
                "1",
                "one copy of everything, so that the loss of any node loses data",
                hint,
            ));
        }
        check_replicas_healthy(&problem, &reports)?;
    }
    let command = Command::SetReplicationFactor(factor);
    context
        .groups
        .propose_unique(caller, GroupId::CONTROL, command)
        .await?;
    tracing::info!(previous, factor, "the replication factor is set");
    problem.replication_factor = factor;
    let planned = context
        .compute
        .run_now(move || place(&problem, &catalog.placements))
        .await;
    let voters = planned
        .values()
        .map(|placement| placement.voters.len() as u64)
        .sum();
    Ok(v1::SetReplicationFactorReply { previous, voters })
}

/// Fails if the planner might keep an unusable replica. It keeps none on dead or departing nodes.
fn check_replicas_healthy(problem: &Problem, reports: &Reports) -> Result<(), Failure> {
    let mut remaining = problem.nodes.iter().filter(|node| {
        matches!(node.state, NodeState::Active | NodeState::Draining)
            && !node.serves_only
            && !problem.dead.contains(&node.id)
    });
    if let Some(node) = remaining.find(|node| !reports.has_responded(node.id)) {
        let hint =
            "start it, or wait until `covey status` reports it as dead; then lower the replication factor";
        return Err(wrong_state("node", &node.id.to_string(), "not responding", hint));
    }
    let mut replicas = reports.replicas();
    match replicas.find(|(_, replica)| !replica.fault.is_empty() || !replica.damaged.is_empty()) {
        Some((node, replica)) => Err(wrong_state(
            "group",
            &GroupId::new(replica.group).to_string(),
            &format!("corrupt or stopped on node {node}"),
            "see `covey group list --all-nodes`, and lower the replication factor when it is rebuilt",
        )),
        None => Ok(()),
    }
}

fn wrong_state(kind: &str, name: &str, state: &str, hint: &str) -> Failure {
    Failure::Rejected(Rejection::WrongState {
        kind: kind.to_owned(),
        name: name.to_owned(),
        state: state.to_owned(),
        hint: hint.to_owned(),
    })
}
