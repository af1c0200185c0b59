//! Tells the log of new versions and of what is known of them. It runs on every node, and works on the leader of the control group.
//!
//! Invariant: it keeps nothing between two looks, so another leader goes on where this one stopped.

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

/// How often the rollouts are looked at.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Time limit for one of them.
const LOOK_WITHIN: Duration = Duration::from_secs(5);

/// The actor type.
pub(crate) struct Driver;

/// The message that triggers a look at all rollouts.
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
        // Schedules the next look only after this one, because looks that take longer than the interval would pile up.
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
        // It was decided by an old copy of the catalog; the next look uses a newer one.
        Err(Failure::Rejected(
            Rejection::Conflict { .. } | Rejection::NotFound { .. } | Rejection::WrongState { .. },
        )) => {}
        Err(error) => tracing::warn!(deployment = name, error = chain(&error), "rollout not looked at"),
    }
}

/// What the log should know: that another version is wanted, or what moves the rollout that is going on.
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
            tracing::info!(deployment = spec.name, version, ?step, reason, "rollout moves");
            Some(RolloutChange::Judge {
                number: progress.number,
                step,
                evidence,
            })
        }
    })
}
