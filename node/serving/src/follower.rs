//! An actor that follows the target version of a deployment: when the target changes, it loads the new version next to the old
//! one, and switches when it is ready.
//!
//! Invariants: while a version is loading, or if it fails to load, the previous one keeps serving, even after a restart. A
//! version that cannot serve is retried with backoff. If the alias is deleted, its last version keeps serving. The follower never
//! reverts to an earlier move of an alias, even if a lagging replica reports one.
//!
//! A follower whose target is serving has no timer. In every other state, it polls.

use std::sync::Arc;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_proto::retry::RetryPolicy;
use covey_registry::{readers, registry};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::record_watch::{RecordChange, RecordWatch};
use covey_state::registry::{AliasMove, ModelVersion, VersionId};
use covey_state::serving::deployment::{DefaultService, Deployment, Target};
use covey_state::serving::ensemble::Member;
use covey_state::serving::rollout::RolloutChange;
use covey_state::{ClusterFeature, Key, Record, Timestamp};
use futures::future::{Either, OptionFuture};
use ractor::{Actor, ActorProcessingErr, ActorRef, cast};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::loaded;
use super::outputs;
use super::replica_table::{ReplicaTable, ServedDeployment};
use super::{default_service, ensemble, health, rollback, takeover};

/// The minimum time between two checks of the target, which bounds their cost while the model's group is busy.
pub(super) const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// A target that is not serving is resolved again after this time, even if this node has seen no new log entries.
const RESOLVE_INTERVAL: Duration = Duration::from_millis(500);
/// The delays after a version fails to load.
const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_secs(1), Duration::from_secs(60));
/// Time limit for resolving the target.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Follower;

/// The message that triggers a check of the target.
pub(super) struct CheckTarget;

/// The arguments of the actor.
pub(super) struct FollowerArgs {
    pub(super) context: Context,
    pub(super) replica_table: ReplicaTable,
    pub(super) aliases: RecordWatch,
    pub(super) local: Arc<ServedDeployment>,
}

/// The state of the actor.
pub(super) struct FollowerState {
    args: FollowerArgs,
    /// The specification, the applied index and the time of the last successful check.
    last_check: Option<(Deployment, Option<u64>, Instant)>,
    /// Set by a check that finds the target serving.
    idle: Option<Idle>,
    /// The wait for the next check, which ends with the actor.
    wait: JoinSet<()>,
    alias: AliasTracker,
    /// The deployment's default service.
    service: Option<DefaultService>,
    /// The default service with which the serving version was loaded.
    loaded_service: Option<DefaultService>,
    not_before: Instant,
    /// The version that could not serve.
    failed: Option<FailedVersion>,
    /// The previous version, which could not serve either.
    failed_previous: Option<FailedVersion>,
}

/// A follower that has nothing to do until its entry in the replica table changes.
struct Idle {
    /// Also ends that state; `None` if the target is a version.
    alias_move: Option<RecordChange>,
}

/// The alias that a deployment follows, with the time of its latest known move.
#[derive(Debug, Default)]
struct AliasTracker(Option<(Member, Timestamp)>);

/// A faulty version, whose failure is unlikely to be transient.
struct FailedVersion {
    id: VersionId,
    reason: String,
    retries: u32,
    not_before: Instant,
}

impl Actor for Follower {
    type Msg = CheckTarget;
    type State = FollowerState;
    type Arguments = FollowerArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<CheckTarget>,
        args: FollowerArgs,
    ) -> Result<FollowerState, ActorProcessingErr> {
        cast!(myself, CheckTarget)?;
        Ok(FollowerState {
            args,
            last_check: None,
            idle: None,
            wait: JoinSet::new(),
            alias: AliasTracker::default(),
            service: None,
            loaded_service: None,
            not_before: Instant::now(),
            failed: None,
            failed_previous: None,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<CheckTarget>,
        _message: CheckTarget,
        state: &mut FollowerState,
    ) -> Result<(), ActorProcessingErr> {
        state.check().await;
        // The wait is outside the actor, so that it does not delay stopping.
        let due = match state.idle.take() {
            Some(idle) => Either::Left(state.next_change(idle)),
            None => Either::Right(state.next_check()),
        };
        state.wait = JoinSet::new();
        state.wait.spawn(async move {
            due.await;
            // An error means that the follower has stopped.
            drop(myself.cast(CheckTarget));
        });
        Ok(())
    }
}

impl AliasTracker {
    /// Whether this is the latest known move of the alias. A lagging replica reports earlier ones.
    fn is_latest(&mut self, alias: Member, moved_at: Timestamp) -> bool {
        let is_stale = |(tracked, at): &(Member, Timestamp)| *tracked == alias && moved_at < *at;
        if self.0.as_ref().is_some_and(is_stale) {
            return false;
        }
        self.0 = Some((alias, moved_at));
        true
    }
}

impl FailedVersion {
    /// The failure reason, if `id` is this version and it is still in backoff.
    fn reason(&self, id: &VersionId) -> Option<String> {
        (self.id == *id && Instant::now() < self.not_before).then(|| self.reason.clone())
    }

    /// Records a failure, doubling the backoff if the same version failed last time.
    fn with_backoff(previous: Option<Self>, id: VersionId, reason: String) -> Self {
        let same = previous.filter(|previous| previous.id == id);
        let retries = same.map_or(0, |previous| previous.retries + 1);
        Self {
            id,
            reason,
            retries,
            not_before: Instant::now() + RETRY.delay(retries),
        }
    }
}

impl FollowerState {
    /// Completes when the target or the serving version may have changed.
    fn next_change(&mut self, idle: Idle) -> impl Future<Output = ()> + Send + use<> {
        self.last_check = None;
        let (now, spec_changed) = (Instant::now(), Arc::clone(&self.args.local.spec_changed));
        let alias_move = OptionFuture::from(idle.alias_move.map(RecordChange::occurred));
        async move {
            tokio::select! {
                Some(()) = alias_move => {}
                () = spec_changed.notified() => {}
            }
            // sleep: limits the rate of checks.
            sleep_until(now + CHECK_INTERVAL_MIN).await;
        }
    }

    /// What to wait for while the target is serving; `None` if it was resolved from an alias's history, which is not watched.
    fn watch(&self, spec: &Deployment, seen: Option<AliasMove>) -> Option<Idle> {
        let Target::Alias(alias) = &spec.target else {
            return Some(Idle { alias_move: None });
        };
        let group = self.args.context.groups.group_of_name(&spec.model);
        let (key, seen) = (
            Key::Alias(spec.model.clone(), alias.clone()),
            Record::AliasMove(seen?),
        );
        let alias_move = Some(self.args.aliases.changed(group, key, Some(seen)));
        Some(Idle { alias_move })
    }

    /// Completes when a follower that is not idle should check again.
    fn next_check(&self) -> impl Future<Output = ()> + Send + use<> {
        let (now, groups) = (Instant::now(), &self.args.context.groups);
        let spec_changed = Arc::clone(&self.args.local.spec_changed);
        let (latest, log) = match &self.last_check {
            Some((spec, index, at)) => {
                let applied = groups.applied(groups.group_of_name(&spec.model));
                (*at + RESOLVE_INTERVAL, applied.map(|applied| (applied, *index)))
            }
            None => (now, None),
        };
        async move {
            let has_entries = OptionFuture::from(log.map(|(mut applied, seen)| async move {
                // An error means that the replica was closed, which is a change too.
                drop(applied.wait_for(|index| Some(*index) != seen).await);
            }));
            tokio::select! {
                Some(()) = has_entries => {}
                () = spec_changed.notified() => {}
                // sleep: the model's group may have no replica on this node, or one that lags.
                () = sleep_until(latest) => {}
            }
            // sleep: limits the rate of checks.
            sleep_until(now + CHECK_INTERVAL_MIN).await;
        }
    }

    async fn check(&mut self) {
        let now = Instant::now();
        let (spec, service) = self.args.local.spec_and_service();
        if service != self.service {
            (self.service, self.last_check, self.failed) = (service, None, None);
        }
        let groups = &self.args.context.groups;
        let applied = groups
            .applied(groups.group_of_name(&spec.model))
            .map(|applied| *applied.borrow());
        let is_unchanged = self.last_check.as_ref().is_some_and(|(last, index, at)| {
            *last == spec && *index == applied && now < *at + RESOLVE_INTERVAL
        });
        if is_unchanged || now < self.not_before {
            return;
        }
        match self.follow(&spec).await {
            Ok(()) => self.last_check = Some((spec, applied, now)),
            Err(error) => {
                tracing::warn!(
                    deployment = spec.name,
                    error = chain(&error),
                    "version not loaded"
                );
                self.args.local.set_error(chain(&error));
                self.not_before = Instant::now() + RETRY.first;
            }
        }
    }

    async fn follow(&mut self, spec: &Deployment) -> Result<(), Failure> {
        let caller = resolving_caller();
        let Some(target) = self.resolve_target(&caller, spec).await? else {
            return Ok(());
        };
        let local = Arc::clone(&self.args.local);
        let serving = local
            .loaded()
            .map(|loaded| (loaded.version.model.clone(), loaded.version.number));
        if serving == Some((spec.model.clone(), target.number)) && self.service == self.loaded_service {
            local.set_error(target.note);
            self.idle = self.watch(spec, target.alias);
            return Ok(());
        }
        let id = VersionId {
            model: spec.model.clone(),
            number: target.number,
        };
        if let Some(reason) = self.failed.as_ref().and_then(|failed| failed.reason(&id)) {
            if let (None, Some(previous)) = (&serving, target.previous) {
                self.fall_back(&caller, spec, previous).await;
            }
            local.set_error(reason);
            return Ok(());
        }
        let loaded = self.load(&caller, spec, target.number).await;
        if let Err(failure @ (Failure::Internal { .. } | Failure::Invalid { .. } | Failure::Rejected(_))) =
            &loaded
        {
            self.failed = Some(FailedVersion::with_backoff(
                self.failed.take(),
                id,
                chain(failure),
            ));
        }
        match (loaded, target.previous) {
            // The failure is permanent, and after a restart no other version is loaded, so load the previous one.
            (Err(failure), Some(previous)) if serving.is_none() && !failure.is_transient() => {
                self.fall_back(&caller, spec, previous).await;
                return Err(failure);
            }
            (loaded, _) => loaded?,
        }
        local.set_error(target.note);
        Ok(())
    }

    /// Loads the previous version as a fallback. If that fails too, the target version's error is still the one reported.
    async fn fall_back(&mut self, caller: &Caller, spec: &Deployment, number: u64) {
        let model = spec.model.clone();
        let id = VersionId { model, number };
        let failed = self.failed_previous.take();
        if failed.as_ref().and_then(|failed| failed.reason(&id)).is_some() {
            self.failed_previous = failed;
        } else if let Err(failure) = self.load_previous(caller, spec, number).await {
            let error = chain(&failure);
            tracing::warn!(
                deployment = spec.name,
                error,
                "cannot load the previous version either"
            );
            let previous = failed.filter(|_| !failure.is_transient());
            self.failed_previous = Some(FailedVersion::with_backoff(previous, id, error));
        }
    }

    async fn load_previous(
        &mut self,
        caller: &Caller,
        spec: &Deployment,
        number: u64,
    ) -> Result<(), Failure> {
        let deployment = ensemble::deployment_of(&spec.name);
        readers::check_stand_in(&self.args.context, caller, deployment, spec.primary(), number).await?;
        self.load(caller, spec, number).await
    }

    /// The version that a deployment should serve; `None` if the alias read was stale.
    async fn resolve_target(
        &mut self,
        caller: &Caller,
        spec: &Deployment,
    ) -> Result<Option<TargetVersion>, Failure> {
        let alias = match &spec.target {
            Target::Alias(alias) => alias,
            Target::Version(number) => {
                return Ok(Some(TargetVersion {
                    number: *number,
                    previous: None,
                    note: String::new(),
                    alias: None,
                }));
            }
        };
        let (target, moved_at) = resolve_alias(&self.args.context, caller, &spec.model, alias).await?;
        Ok(self.alias.is_latest(spec.primary(), moved_at).then_some(target))
    }

    /// Whether the target reverted to the serving version while another one was loading.
    async fn has_reverted(&mut self, loading: &VersionId) -> bool {
        let (spec, serving) = (self.args.local.spec(), self.args.local.loaded());
        let caller = resolving_caller();
        let target = self.resolve_target(&caller, &spec).await.ok().flatten();
        serving.zip(target).is_some_and(|(serving, target)| {
            let VersionId { model, number } = &serving.id;
            serving.id != *loading && *model == spec.model && *number == target.number
        })
    }

    /// Checks a version before it replaces the serving one. If a moved alias or a rollout names one that cannot serve the current
    /// requests, or whose outputs have a `mismatch`, the deployment is rolled back, so that all nodes keep the same version. Stale
    /// state never decides a rollback.
    async fn may_take_over(
        &self,
        caller: &Caller,
        spec: &Deployment,
        (next, mismatch): (&ModelVersion, Option<&String>),
    ) -> Result<bool, Failure> {
        let context = &self.args.context;
        let (catalog, name) = (context.control.current(), ensemble::deployment_of(&spec.name));
        let progress = catalog.deployments.get(name).and_then(|it| it.progress.as_ref());
        // A rollout candidate has its own entry, and is checked against the requests of the deployment itself.
        let primary = self.args.replica_table.local(name).filter(|primary| {
            let versions = progress.zip(primary.loaded());
            name != spec.name
                && versions.is_some_and(|(progress, loaded)| {
                    takeover::is_first_attempt(progress, loaded.id.number, next.number)
                })
        });
        let local = primary.as_ref().unwrap_or(&self.args.local);
        let Some(serving) = local
            .loaded()
            .filter(|_| catalog.version().supports(ClusterFeature::Revisions))
        else {
            return Ok(true);
        };
        let record = catalog.deployments.get(&spec.name);
        if record.is_some_and(|it| it.effective_spec().target != spec.target) {
            // The reconciler has yet to pass on a rollback or promotion, which a second rollback would undo.
            return Ok(false);
        }
        let follows_alias = record.is_some() && matches!(spec.target, Target::Alias(_));
        let may_revert = (follows_alias || primary.is_some())
            && serving.id.model == next.model
            && serving.id.number != next.number;
        let checked = async {
            if may_revert && next.number > serving.id.number {
                default_service::check_current(&catalog, self.service.as_ref(), next)?;
            }
            let next = default_service::bind(&catalog, self.service.as_ref(), next.clone())?;
            health::check_features(context, caller, &next).await?;
            crate::recommend::check_takeover(&catalog, &spec.name, &next)?;
            Ok::<_, Failure>(next)
        };
        let obstacle = match checked.await {
            Err(Failure::Rejected(rejection)) if may_revert => Some(rejection.to_string()),
            Err(failure) => return Err(failure),
            // A rollback to an earlier version must work on any later day.
            Ok(next) if may_revert && mismatch.is_some() => {
                mismatch.filter(|_| next.number > serving.id.number).cloned()
            }
            Ok(next) if may_revert => {
                local
                    .recent
                    .obstacle(context, caller, &serving.version, &next)
                    .await?
            }
            Ok(_) => None,
        };
        let Some(reason) = obstacle else { return Ok(true) };
        if caller.has_fallen_back() {
            return Err(Failure::unavailable("the model registry"));
        }
        let version = next.number;
        tracing::warn!(deployment = name, version, reason, "version does not take over");
        let change = RolloutChange::Revert {
            model: next.model.clone(),
            from: version,
            to: serving.id.number,
            reason,
        };
        rollback::revert(context, caller, name, change)
            .await
            .map(|()| false)
    }

    /// Binds the default service. A rollout candidate is checked here, because it replaces no version of its entry.
    fn bind(&self, spec: &Deployment, version: ModelVersion) -> Result<ModelVersion, Failure> {
        let (catalog, service) = (self.args.context.control.current(), self.service.as_ref());
        let record = catalog.deployments.get(ensemble::deployment_of(&spec.name));
        if record.and_then(|it| it.candidate()) == Some(spec.primary()) {
            default_service::check_current(&catalog, service, &version)?;
        }
        default_service::bind(&catalog, service, version)
    }

    async fn load(&mut self, caller: &Caller, spec: &Deployment, number: u64) -> Result<(), Failure> {
        let version = registry::version(&self.args.context, caller, &spec.model, number).await?;
        if !self.may_take_over(caller, spec, (&version, None)).await? {
            return Ok(());
        }
        let version = self.bind(spec, version)?;
        let loaded = loaded::load(&self.args.context, version).await?;
        outputs::check_version(&self.args.context.control.current(), &spec.name, &loaded)?;
        // Loading can be slow, and a version that was rolled back meanwhile must not be served.
        if self.has_reverted(&loaded.id).await {
            return Ok(());
        }
        let changed = (&loaded.version, loaded.mismatch.as_ref());
        if changed.1.is_some() && !self.may_take_over(&resolving_caller(), spec, changed).await? {
            return Ok(());
        }
        let context = &self.args.context;
        tracing::info!(
            deployment = spec.name,
            model = spec.model,
            version = number,
            "version is ready"
        );
        let meter = context.metrics.inference.meter(&spec.name, number);
        self.args.local.switch(loaded, meter);
        self.loaded_service.clone_from(&self.service);
        Ok(())
    }
}

/// The caller for reading the registry. Without a quorum it reads local state, so that a restarted node serves.
fn resolving_caller() -> Caller {
    let caller = Caller::internal("serving").allowing_stale();
    caller.with_deadline(Instant::now() + RESOLVE_TIMEOUT)
}

/// The version to which an alias points.
struct TargetVersion {
    /// The number of the version to serve.
    number: u64,
    /// The previous version of the alias.
    previous: Option<u64>,
    /// A note shown in the replica status.
    note: String,
    /// The alias record, if it alone determines the other fields.
    alias: Option<AliasMove>,
}

/// The version to which an alias points according to the nearest replica of its group, and the time of that move. For a deleted
/// alias, it is the last version.
async fn resolve_alias(
    context: &Context,
    caller: &Caller,
    model: &str,
    alias: &str,
) -> Result<(TargetVersion, Timestamp), Failure> {
    let group = context.groups.group_of_name(model);
    let key = Key::Alias(model.to_owned(), alias.to_owned());
    if let Some(Record::AliasMove(last)) = context.groups.get(caller, group, key, Consistency::Local).await?
        && let Some(number) = last.version
    {
        let moved_at = last.at;
        let target = TargetVersion {
            number,
            previous: last.previous,
            note: String::new(),
            alias: Some(last),
        };
        return Ok((target, moved_at));
    }
    let last = registry::alias_history(context, caller, model, alias)
        .await?
        .pop();
    let missing = || Failure::not_found("alias", format!("{model}@{alias}"));
    let last = last.ok_or_else(missing)?;
    let number = last.version.or(last.previous).ok_or_else(missing)?;
    let note = match last.version {
        // The replica that was read first is behind; the alias still exists.
        Some(_) => String::new(),
        None => format!("alias `{model}@{alias}` was deleted; still serving its last version, {number}"),
    };
    let target = TargetVersion {
        number,
        previous: None,
        note,
        alias: None,
    };
    Ok((target, last.at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_alias_move_is_never_followed() {
        let alias = |name: &str| Member {
            model: "delay".to_owned(),
            target: Target::Alias(name.to_owned()),
        };
        let at = Timestamp::from_micros;
        let mut tracker = AliasTracker::default();
        assert!(tracker.is_latest(alias("champion"), at(5)));
        assert!(!tracker.is_latest(alias("champion"), at(4)));
        assert!(tracker.is_latest(alias("champion"), at(5)));
        assert!(
            tracker.is_latest(alias("challenger"), at(1)),
            "a different alias is tracked separately"
        );
    }
}
