//! Proposes new rollout targets and evidence to the log. Runs on every node, but acts only on the control group's leader.
//!
//! Invariant: it needs no state between checks, so a new leader continues where this one stopped.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::serving::deployment::{DeploymentRecord, Target};
use covey_state::serving::rollout::{
    ActiveRollout, Evidence, ManualAction, Progress, RolloutChange, Verdict, evaluate, legacy,
};
use covey_state::{ClusterFeature, ClusterVersion, Command, GroupId, Key, Record, Rejection, Timestamp};
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::evidence::{gather, storable};
use crate::fetch_reports;

/// How often the rollouts are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout for checking one rollout.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const ALIASES_PER_READ_MAX: usize = 256;

/// Checks all rollouts while this node leads the control group.
pub fn run(context: Context) -> BoxFuture<'static, ()> {
    let task = context.periodic("rollouts", POLL_INTERVAL).delayed();
    task.run(context, |context| Box::pin(check_all(context)))
}

/// Checks the deployments that have or may need a rollout. The aliases of those without one are read together.
async fn check_all(context: &Context) -> Result<(), Failure> {
    if !context.groups.leads(GroupId::CONTROL) {
        return Ok(());
    }
    let mut result = Ok(());
    let catalog = context.control.current();
    let mut waiting: BTreeMap<GroupId, Vec<(Key, &DeploymentRecord)>> = BTreeMap::new();
    for record in catalog.deployments.values() {
        let spec = &record.spec;
        if let (Some(progress), Target::Alias(alias)) = (&record.progress, &spec.target)
            && progress.current.is_none()
        {
            let key = Key::Alias(spec.model.clone(), alias.clone());
            let group = context.groups.group_of_name(&spec.model);
            waiting.entry(group).or_default().push((key, record));
        } else if spec.rollout.is_some() || record.progress.is_some() {
            let checked = check_rollout(context, record).await;
            result = result.and(checked);
        }
    }
    for (group, waiting) in waiting {
        for page in waiting.chunks(ALIASES_PER_READ_MAX) {
            let checked = check_moved(context, group, page).await;
            result = result.and(checked);
        }
    }
    result
}

/// Checks the deployments whose alias points to a new version.
async fn check_moved(
    context: &Context,
    group: GroupId,
    waiting: &[(Key, &DeploymentRecord)],
) -> Result<(), Failure> {
    let caller = Caller::internal("rollout").with_deadline(Instant::now() + CHECK_TIMEOUT);
    let keys: Vec<Key> = waiting.iter().map(|(key, _)| key.clone()).collect();
    let aliases = context
        .groups
        .get_many(&caller, group, keys, Consistency::Linearizable)
        .await
        .inspect_err(
            |error| tracing::warn!(%group, error = chain(error), "cannot read the aliases of rollouts"),
        )?;
    let mut result = Ok(());
    for (position, alias) in aliases.into_iter().enumerate() {
        let record = waiting[position].1;
        if let (Some(Record::AliasMove(last)), Some(progress)) = (&alias, &record.progress)
            && last
                .version
                .is_some_and(|version| progress.is_settled_on(version))
        {
            continue;
        }
        let checked = check_rollout(context, record).await;
        result = result.and(checked);
    }
    result
}

/// Proposes the next change of a rollout, if one is due.
pub(crate) async fn check_rollout(context: &Context, record: &DeploymentRecord) -> Result<(), Failure> {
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
        Ok(()) => Ok(()),
        // The decision was based on a stale catalog; the next check uses a newer one.
        Err(Failure::Rejected(
            Rejection::Conflict { .. } | Rejection::NotFound { .. } | Rejection::WrongState { .. },
        )) => Ok(()),
        Err(error) => {
            tracing::warn!(
                deployment = name,
                error = chain(&error),
                "cannot check the rollout"
            );
            Err(error)
        }
    }
}

/// The change to propose: a new target version, or evidence that advances or rolls back the current rollout.
async fn next_change(
    context: &Context,
    caller: &Caller,
    record: &DeploymentRecord,
) -> Result<Option<RolloutChange>, Failure> {
    let spec = &record.spec;
    let empty = Progress::default();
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
    let began = Instant::now();
    let reports = fetch_reports(context, caller, std::slice::from_ref(record)).await;
    let evidence = gather(context, record, &reports).await?;
    let version = context.control.current().version();
    let now = context.clock.now();
    if current.plan.limits.needs_labels() {
        let due = depends_on_labels(current, &evidence, now).then_some(evidence.comparisons.as_slice());
        let replica_table = crate::replica_table(context).await?;
        let is_confirmed = replica_table.rollouts().assessments.confirm(record, due, began);
        if due.is_some() && !is_confirmed {
            return Ok(None);
        }
    }
    let Some((change, reason)) = decide(progress.number, current, evidence, version, now) else {
        return Ok(None);
    };
    let version = current.version;
    let step = current.step;
    tracing::info!(
        deployment = spec.name,
        version,
        ?step,
        reason,
        "rollout step decided"
    );
    Ok(Some(change))
}

/// Whether a decision is due that would not be without the quality comparisons.
fn depends_on_labels(current: &ActiveRollout, evidence: &Evidence, now: Timestamp) -> bool {
    let is_due = |evidence: &Evidence| !matches!(evaluate(current, evidence, now), Verdict::Wait(_));
    let unlabeled = Evidence {
        comparisons: Vec::new(),
        ..evidence.clone()
    };
    is_due(evidence) && !is_due(&unlabeled)
}

/// The change that carries out the verdict, with its reason. Every cluster version gets the same verdict.
fn decide(
    number: u64,
    current: &ActiveRollout,
    evidence: Evidence,
    version: ClusterVersion,
    now: Timestamp,
) -> Option<(RolloutChange, String)> {
    let verdict = evaluate(current, &evidence, now);
    let evidence = storable(evidence, version);
    // The state machine of cluster version 2 ignores quality in shadow and blue/green steps.
    let is_ignored = version.lacks(ClusterFeature::Comparisons)
        && !matches!(legacy::evaluate(current, &evidence, now), Verdict::RollBack(_));
    match verdict {
        Verdict::Wait(_) => None,
        Verdict::RollBack(reason) if is_ignored => {
            let abort = RolloutChange::Steer {
                order: ManualAction::Abort,
                reason: reason.clone(),
                evidence,
            };
            Some((abort, reason))
        }
        Verdict::Advance(reason) | Verdict::RollBack(reason) => {
            let step = current.step;
            Some((
                RolloutChange::Judge {
                    number,
                    step,
                    evidence,
                },
                reason,
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use covey_proto::v1;
    use covey_state::serving::comparison::{Comparison, Outcome};
    use covey_state::serving::rollout::{Quality, Rollout};

    use super::*;

    /// The change at cluster version 2 for a candidate whose AUC is 0.1 lower, with this outcome.
    fn change(share: f64, outcome: Outcome) -> Option<RolloutChange> {
        let plan = v1::Rollout {
            steps: vec![v1::rollout::Step {
                share,
                hold_micros: Some(0),
            }],
            limits: Some(v1::rollout::Limits {
                auc_loss: Some(0.02),
                ..v1::rollout::Limits::default()
            }),
            by: Vec::new(),
        };
        let now = Timestamp::from_micros(0);
        let current = ActiveRollout {
            version: 2,
            plan: Rollout::try_from(plan).unwrap(),
            step: Some(0),
            since: now,
            is_paused: false,
            started_at: None,
        };
        let evidence = Evidence {
            asked: 100,
            quality: Some(Quality {
                labels: 200,
                auc: 800_000,
                auc_before: 900_000,
            }),
            comparisons: vec![Comparison {
                outcome,
                ..Comparison::unavailable("auc", 200, "")
            }],
            ..Evidence::default()
        };
        decide(1, &current, evidence, ClusterVersion::V2, now).map(|(change, _)| change)
    }

    #[test]
    fn an_old_cluster_acts_only_on_a_proven_limit() {
        for share in [0.0, 0.5, 1.0] {
            assert_eq!(change(share, Outcome::Insufficient), None);
        }
        let canary = change(0.5, Outcome::Fail);
        assert!(
            matches!(canary, Some(RolloutChange::Judge { evidence, .. }) if evidence.comparisons.is_empty())
        );
        let blue_green = change(1.0, Outcome::Fail);
        assert!(matches!(
            blue_green,
            Some(RolloutChange::Steer {
                order: ManualAction::Abort,
                ..
            })
        ));
    }
}
