//! An actor that follows the target version of a deployment: when the target changes, it loads the new version next to the old
//! one, and switches when it is ready.
//!
//! Invariants: while a version is loading, or if it fails to load, the previous one keeps serving, even after a restart. A
//! version that cannot serve is retried with backoff. If the alias is deleted, its last version keeps serving. The follower never
//! reverts to an earlier move of an alias, even if a lagging replica reports one.
//!
//! A follower whose target is serving has no timer. In every other state, it polls.

mod switch;
mod target;

use std::sync::Arc;
use std::time::Duration;

use covey_proto::retry::RetryPolicy;
use covey_registry::readers;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::record_watch::{RecordChange, RecordWatch};
use covey_state::registry::{AliasMove, VersionId};
use covey_state::serving::deployment::{DefaultService, Deployment, Target};
use covey_state::{Key, Record};
use futures::future::{Either, OptionFuture};
use ractor::{Actor, ActorProcessingErr, ActorRef, cast};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use self::target::{AliasTracker, resolving_caller};
use crate::replicas::replica_table::{ReplicaTable, ServedDeployment};
use crate::request::ensemble;

/// The minimum time between two checks of the target, which bounds their cost while the model's group is busy.
pub(crate) const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// A target that is not serving is resolved again after this time, even if this node has seen no new log entries.
const RESOLVE_INTERVAL: Duration = Duration::from_millis(500);
/// The delays after a version fails to load.
const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_secs(1), Duration::from_secs(60));

pub(crate) struct Follower;

/// The message that triggers a check of the target.
pub(crate) struct CheckTarget;

/// The arguments of the actor.
pub(crate) struct FollowerArgs {
    pub(crate) context: Context,
    pub(crate) replica_table: ReplicaTable,
    pub(crate) aliases: RecordWatch,
    pub(crate) local: Arc<ServedDeployment>,
}

/// The state of the actor.
pub(crate) struct FollowerState {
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
        let now = Instant::now();
        let spec_changed = Arc::clone(&self.args.local.spec_changed);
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
        let key = Key::Alias(spec.model.clone(), alias.clone());
        let seen = Record::AliasMove(seen?);
        let alias_move = Some(self.args.aliases.changed(group, key, Some(seen)));
        Some(Idle { alias_move })
    }

    /// Completes when a follower that is not idle should check again.
    fn next_check(&self) -> impl Future<Output = ()> + Send + use<> {
        let now = Instant::now();
        let groups = &self.args.context.groups;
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
            self.service = service;
            self.last_check = None;
            self.failed = None;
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
        let Some(target) = self.alias.resolve(&self.args.context, &caller, spec).await? else {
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
            let previous = if failure.is_transient() { None } else { failed };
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
}
