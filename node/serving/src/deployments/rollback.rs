//! Returns a deployment to an earlier version, with or without a declared rollout.

use std::time::Duration;

use covey_proto::v1;
use covey_registry::{readers, registry};
use covey_runtime::caller::Caller;
use covey_runtime::catalog_sync;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::serving::approval::DeploymentChange;
use covey_state::serving::deployment::{DeploymentRecord, Target};
use covey_state::serving::rollout::RolloutChange;
use covey_state::{Command, Rejection};

use crate::deployments::approval::refresh_protection;
use crate::deployments::health;
use crate::replicas::default_service;
use crate::request::pinned::resolve;
use crate::{fetch_reports, with_replicas};

/// How often the replicas are polled while they switch.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Rolls a deployment back, and waits until no reachable replica serves another version.
pub async fn roll_back(
    context: &Context,
    caller: &Caller,
    request: v1::RollBackRequest,
) -> Result<v1::RolloutStatus, Failure> {
    let v1::RollBackRequest {
        name,
        version,
        reason,
    } = request;
    let find = || {
        context
            .control
            .current()
            .deployments
            .get(&name)
            .cloned()
            .ok_or_else(|| context.control.missing("deployment", &name))
    };
    let record = find()?;
    let from = resolve(context, caller, &record.spec.primary()).await?.number;
    let to = match version {
        0 => previous_version(context, caller, &record, from).await?,
        version => version,
    };
    let service = default_service::of(&context.control.current(), &record);
    let model = record.spec.model.clone();
    // The version must still exist, and so must the data for its features.
    let version = registry::version(context, caller, &model, to).await?;
    let commit = Box::pin(async {
        let current = find()?;
        readers::check_version(context, caller, &current, &version).await?;
        let version = default_service::bind(&context.control.current(), service.as_ref(), version)?;
        health::check_features(context, caller, &version).await?;
        refresh_protection(context, caller, &name, &DeploymentChange::RollBack(to)).await?;
        let change = RolloutChange::Revert {
            model,
            from,
            to,
            reason,
        };
        revert(context, caller, &name, change).await
    });
    readers::exclusively(context, caller, &name, commit).await?;
    while caller.remaining() > 2 * POLL_INTERVAL {
        // sleep: no event reports that a replica on another node has switched.
        tokio::time::sleep(POLL_INTERVAL).await;
        let record = find()?;
        let reports = fetch_reports(context, caller, std::slice::from_ref(&record)).await;
        let progress = record.progress.clone().unwrap_or_default();
        if with_replicas(record, &reports)
            .replicas
            .iter()
            .all(|replica| [0, to].contains(&replica.version))
        {
            return Ok(progress.into());
        }
    }
    Err(Failure::DeadlineExceeded {
        what: format!("waiting for `{name}` to load version {to} after its rollback"),
    })
}

/// Commits a [`RolloutChange::Revert`] and waits until the nodes have it.
pub(crate) async fn revert(
    context: &Context,
    caller: &Caller,
    name: &str,
    change: RolloutChange,
) -> Result<(), Failure> {
    catalog_sync::commit(context, caller, Command::Rollout(name.to_owned(), change)).await
}

/// The version that served before `target`. After a rollback this is the serving one, so repeating a rollback changes nothing.
pub(crate) async fn previous_version(
    context: &Context,
    caller: &Caller,
    record: &DeploymentRecord,
    target: u64,
) -> Result<u64, Failure> {
    let stable = record
        .progress
        .as_ref()
        .map(|it| it.stable)
        .filter(|stable| ![0, target].contains(stable));
    let mut moves = match &record.spec.target {
        Target::Alias(alias) => registry::alias_history(context, caller, &record.spec.model, alias).await?,
        Target::Version(_) => Vec::new(),
    };
    // Without a rollout, the replicas follow the alias, so a later move to another version supersedes the recorded switch.
    let has_left = |since| {
        let mut later = moves.iter().filter(|it| it.at > since);
        record.progress.is_none() && later.any(|it| it.version.is_some_and(|version| version != target))
    };
    let switched = record
        .last_switch
        .filter(|(old, new, at)| *new == target && old != new && !has_left(*at))
        .map(|(old, ..)| old);
    let previous = stable.or(switched).or_else(|| moves.pop()?.previous);
    previous.ok_or_else(|| {
        Failure::Rejected(Rejection::WrongState {
            kind: "deployment".to_owned(),
            name: record.spec.name.clone(),
            state: format!("at version {target}, with no previous version on record"),
            hint: "name the version to return to, with `covey rollback --to`".to_owned(),
        })
    })
}
