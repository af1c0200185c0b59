//! Proposes new rollout targets and evidence to the log. Runs on every node, but acts only on the control group's leader.
//!
//! Invariant: it keeps no state between checks, so a new leader continues where this one stopped.

use std::time::Duration;

use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::deployment::{DeploymentRecord, Target};
use covey_state::rollout::{Progress, RolloutChange, Verdict, evaluate};
use covey_state::{Command, GroupId, Rejection};
use ractor::{Actor, ActorProcessingErr, ActorRef, cast};
use tokio::time::Instant;

use super::evidence::gather;
use crate::fetch_reports;

/// How often the rollouts are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout for checking one rollout.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The actor type.
pub(crate) struct Driver;

/// The message that triggers a check of all rollouts.
pub(crate) struct CheckRollouts;

impl Actor for Driver {
    type Msg = CheckRollouts;
    type State = Context;
    type Arguments = Context;

    async fn pre_start(
        &self,
        myself: ActorRef<CheckRollouts>,
        context: Context,
    ) -> Result<Context, ActorProcessingErr> {
        cast!(myself, CheckRollouts)?;
        Ok(context)
    }

    async fn handle(
        &self,
        myself: ActorRef<CheckRollouts>,
        _message: CheckRollouts,
        context: &mut Context,
    ) -> Result<(), ActorProcessingErr> {
        if context.groups.leads(GroupId::CONTROL) {
            let catalog = context.control.current();
            let deployments = catalog.deployments.values();
            for record in
                deployments.filter(|record| record.spec.rollout.is_some() || record.progress.is_some())
            {
                check_rollout(context, record).await;
            }
        }
        // Schedules the next check only after this one, because checks that take longer than the interval would pile up.
        myself.send_after(POLL_INTERVAL, || CheckRollouts);
        Ok(())
    }
}

/// Proposes the next change of a rollout, if one is due.
pub(crate) async fn check_rollout(context: &Context, record: &DeploymentRecord) {
    let caller = Caller::internal("rollout").with_deadline(Instant::now() + CHECK_TIMEOUT);
    let name = &record.spec.name;
    let proposal = async {
        let Some(change) = next_change(context, &caller, record).await? else {
            return Ok(());
        };
        let command = Command::Rollout(name.clone(), change);
        let groups = &context.groups;
        groups
            .propose_unique(&caller, GroupId::CONTROL, command)
            .await
            .map(drop)
    };
    match proposal.await {
        Ok(()) => {}
        // The decision was based on a stale catalog; the next check uses a newer one.
        Err(Failure::Rejected(
            Rejection::Conflict { .. } | Rejection::NotFound { .. } | Rejection::WrongState { .. },
        )) => {}
        Err(error) => tracing::warn!(
            deployment = name,
            error = chain(&error),
            "cannot check the rollout"
        ),
    }
}

/// The change to propose: a new target version, or evidence that advances or rolls back the current rollout.
async fn next_change(
    context: &Context,
    caller: &Caller,
    record: &DeploymentRecord,
) -> Result<Option<RolloutChange>, Failure> {
    let (spec, empty) = (&record.spec, Progress::default());
    let progress = record.progress.as_ref().unwrap_or(&empty);
    let target = match &spec.target {
        Target::Version(version) => Some(*version),
        Target::Alias(alias) => registry::alias(context, caller, &spec.model, alias).await?,
    };
    if let Some(version) = target.filter(|version| !progress.is_settled_on(*version)) {
        let model = spec.model.clone();
        return Ok(Some(RolloutChange::Aim { model, version }));
    }
    let Some(current) = &progress.current else {
        return Ok(None);
    };
    let reports = fetch_reports(context, caller, std::slice::from_ref(record)).await;
    let evidence = gather(context, caller, record, &reports).await?;
    Ok(match evaluate(current, &evidence, context.clock.now()) {
        Verdict::Wait(_) => None,
        Verdict::Advance(reason) | Verdict::RollBack(reason) => {
            let (version, step) = (current.version, current.step);
            tracing::info!(
                deployment = spec.name,
                version,
                ?step,
                reason,
                "rollout step decided"
            );
            Some(RolloutChange::Judge {
                number: progress.number,
                step,
                evidence,
            })
        }
    })
}
