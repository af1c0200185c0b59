//! Proposes new rollout targets and evidence to the log. Runs on every node, but acts only on the control group's leader.
//!
//! Invariant: it keeps no state between checks, so a new leader continues where this one stopped.

use std::time::Duration;

use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::deployment::{DeploymentRecord, Target};
use covey_state::rollout::{Progress, RolloutChange, Verdict, judge};
use covey_state::{Command, GroupId, Rejection};
use ractor::{Actor, ActorProcessingErr, ActorRef, cast};
use tokio::time::Instant;

use super::evidence::gather;
use crate::ask_reports;

/// How often the rollouts are checked.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The timeout for checking one rollout.
const LOOK_WITHIN: Duration = Duration::from_secs(5);

/// The actor type.
pub(crate) struct Driver;

/// The message that triggers a check of all rollouts.
pub(crate) struct Look;

impl Actor for Driver {
    type Msg = Look;
    type State = Context;
    type Arguments = Context;

    async fn pre_start(
        &self,
        myself: ActorRef<Look>,
        context: Context,
    ) -> Result<Context, ActorProcessingErr> {
        cast!(myself, Look)?;
        Ok(context)
    }

    async fn handle(
        &self,
        myself: ActorRef<Look>,
        _look: Look,
        context: &mut Context,
    ) -> Result<(), ActorProcessingErr> {
        if context.groups.leads(GroupId::CONTROL) {
            let catalog = context.control.current();
            let rolled = catalog.deployments.values();
            for record in rolled.filter(|record| record.spec.rollout.is_some()) {
                look_at(context, record).await;
            }
        }
        // Schedules the next check only after this one, because checks that take longer than the interval would pile up.
        myself.send_after(LOOK_EVERY, || Look);
        Ok(())
    }
}

async fn look_at(context: &Context, record: &DeploymentRecord) {
    let caller = Caller::internal("rollout").by_deadline(Instant::now() + LOOK_WITHIN);
    let name = &record.spec.name;
    let told = async {
        let Some(change) = news(context, &caller, record).await? else {
            return Ok(());
        };
        let command = Command::Rollout(name.clone(), change);
        let groups = &context.groups;
        groups
            .ask_unique(&caller, GroupId::CONTROL, command)
            .await
            .map(drop)
    };
    match told.await {
        Ok(()) => {}
        // The decision was based on a stale catalog; the next check uses a newer one.
        Err(Failure::Rejected(
            Rejection::Conflict { .. } | Rejection::NotFound { .. } | Rejection::WrongState { .. },
        )) => {}
        Err(error) => tracing::warn!(deployment = name, error = chain(&error), "cannot check the rollout"),
    }
}

/// The change to propose: a new target version, or evidence that advances or rolls back the current rollout.
async fn news(
    context: &Context,
    caller: &Caller,
    record: &DeploymentRecord,
) -> Result<Option<RolloutChange>, Failure> {
    let (spec, nothing) = (&record.spec, Progress::default());
    let progress = record.progress.as_ref().unwrap_or(&nothing);
    let wanted = match &spec.target {
        Target::Version(version) => Some(*version),
        Target::Alias(alias) => registry::alias(context, caller, &spec.model, alias).await?,
    };
    if let Some(version) = wanted.filter(|version| !progress.is_settled_on(*version)) {
        let model = spec.model.clone();
        return Ok(Some(RolloutChange::Aim { model, version }));
    }
    let Some(current) = &progress.current else {
        return Ok(None);
    };
    let reports = ask_reports(context, caller, std::slice::from_ref(record)).await;
    let evidence = gather(context, caller, record, &reports).await?;
    Ok(match judge(current, &evidence, context.clock.now()) {
        Verdict::Wait(_) => None,
        Verdict::GoOn(reason) | Verdict::RollBack(reason) => {
            let (version, step) = (current.version, current.step);
            tracing::info!(deployment = spec.name, version, ?step, reason, "rollout step decided");
            Some(RolloutChange::Judge {
                number: progress.number,
                step,
                evidence,
            })
        }
    })
}
