//! Loads and checks a version, and then switches to it or rolls the deployment back.

use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_state::ClusterFeature;
use covey_state::registry::{ModelVersion, VersionId};
use covey_state::serving::deployment::{Deployment, Target};
use covey_state::serving::rollout::RolloutChange;

use super::FollowerState;
use super::target::resolving_caller;
use crate::deployments::{health, rollback};
use crate::replicas::{default_service, incarnation, loaded, takeover};
use crate::request::{ensemble, outputs};

impl FollowerState {
    /// Whether the target reverted to the serving version while another one was loading.
    async fn has_reverted(&mut self, loading: &VersionId) -> bool {
        let spec = self.args.local.spec();
        let serving = self.args.local.loaded();
        let caller = resolving_caller();
        let target = self
            .alias
            .resolve(&self.args.context, &caller, &spec)
            .await
            .ok()
            .flatten();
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
        let catalog = context.control.current();
        let name = ensemble::deployment_of(&spec.name);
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
        let Some(serving) = local.loaded() else {
            return Ok(true);
        };
        if catalog.version().lacks(ClusterFeature::Revisions) {
            return Ok(true);
        }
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
            crate::request::recommend::check_takeover(&catalog, &spec.name, &next)?;
            Ok::<_, Failure>(next)
        };
        let obstacle = match checked.await {
            Err(Failure::Rejected(rejection)) if may_revert => Some(rejection.to_string()),
            Err(failure) => return Err(failure),
            // A rollback to an earlier version must work on any later day.
            Ok(next) if may_revert && mismatch.is_some() => {
                if next.number > serving.id.number {
                    mismatch.cloned()
                } else {
                    None
                }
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
        self.revert(caller, name, change).await.map(|()| false)
    }

    /// Rolls the deployment back, unless it was deleted, because its name may belong to a new one.
    async fn revert(&self, caller: &Caller, name: &str, change: RolloutChange) -> Result<(), Failure> {
        let context = &self.args.context;
        if !incarnation::is_current(&context.control.current(), name, self.args.local.incarnation) {
            return Ok(());
        }
        rollback::revert(context, caller, name, change).await
    }

    /// Binds the default service. A rollout candidate is checked here, because it replaces no version of its entry.
    fn bind(&self, spec: &Deployment, version: ModelVersion) -> Result<ModelVersion, Failure> {
        let catalog = self.args.context.control.current();
        let service = self.service.as_ref();
        let record = catalog.deployments.get(ensemble::deployment_of(&spec.name));
        if record.and_then(|it| it.candidate()) == Some(spec.primary()) {
            default_service::check_current(&catalog, service, &version)?;
        }
        default_service::bind(&catalog, service, version)
    }

    pub(super) async fn load(
        &mut self,
        caller: &Caller,
        spec: &Deployment,
        number: u64,
    ) -> Result<(), Failure> {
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
