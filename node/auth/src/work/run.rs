//! Authorizes and audits one stage of a pipeline run as the pipeline's owner.

use std::collections::BTreeSet;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::lineage;
use covey_runtime::service_plan::ServicePlan;
use covey_state::RequestId;
use covey_state::access::{Method, Principal, WorkOwner};
use covey_state::catalog::revision::ServiceRef;
use covey_state::governance::lineage::{Owner, Provenance};
use covey_state::jobs::dataset::{DatasetManifest, DatasetSpec};
use covey_state::jobs::pipeline::Pipeline;
use covey_state::registry::ModelVersion;
use futures::future::BoxFuture;

use super::columns::{self, Clearance};
use super::{Permissions, RUN_AUTHOR, check_run_permission, inputs, records, run_permissions, shared_reads};
use crate::{Authorizer, PiiPolicy, Requester};

/// The access of a stage that its owner may run.
pub struct RunAccess {
    authorizer: Authorizer,
    owner: Option<WorkOwner>,
    /// The identity under which reads are audited.
    requester: Requester,
    request: u128,
    clearance: Clearance,
}

impl RunAccess {
    /// Checks the current owner of a run's pipeline, for a stage that computes `template`. Audits the reads, or a missing permission.
    pub fn authorize<'a>(
        authorizer: &'a Authorizer,
        pipeline: &'a Pipeline,
        template: Option<&'a DatasetSpec>,
    ) -> BoxFuture<'a, Result<Self, Failure>> {
        Box::pin(async move {
            let context = authorizer.context();
            let caller = &Caller::internal(RUN_AUTHOR);
            let control = if context.checks_owners() {
                context.groups.sync_catalog(caller).await?
            } else {
                context.control.current()
            };
            let pipeline = transferred(&control, pipeline).unwrap_or(pipeline);
            let principal = context.owner_principal(pipeline.owner())?;
            let access = Self {
                clearance: Clearance::of(context, caller, pipeline).await?,
                authorizer: authorizer.clone(),
                owner: pipeline.owner().cloned(),
                requester: Requester::from_principal(principal.unwrap_or_else(ownerless)),
                request: caller.request_id,
            };
            if matches!(access.clearance, Clearance::All) {
                return Ok(access);
            }
            let permissions = run_permissions(context, caller, pipeline, template).await?;
            let buffer = authorizer.audit_buffer();
            let request = caller.request_part(0);
            for permission in &permissions {
                if let Err(failure) = check_run_permission(context, caller, pipeline, permission).await {
                    buffer.record_denial(&access.requester, permission.clone(), request);
                    return Err(failure);
                }
            }
            let mut reads = pipeline.run_permissions(template);
            if let Some(predict) = &pipeline.predict {
                reads.extend(served_shared_reads(context, caller, &predict.deployment).await?);
            } else if let Some(spec) = template {
                access.check_new_features(caller, pipeline, spec).await?;
                access.check_other_pipelines(caller, pipeline, spec).await?;
                reads.extend(shared_reads(&control, ServiceRef::current(&spec.service)));
            }
            buffer.record_inputs(&access.requester, reads, &request);
            Ok(access)
        })
    }

    /// Fails if a pipeline without an owner would mask a feature that no user has built its dataset with.
    async fn check_new_features(
        &self,
        caller: &Caller,
        pipeline: &Pipeline,
        spec: &DatasetSpec,
    ) -> Result<(), Failure> {
        let context = self.authorizer.context();
        let control = self.authorizer.control_state();
        if self.owner.is_some() || spec.name != pipeline.dataset || !control.has_pii() {
            return Ok(());
        }
        let Some(newest) = records::template_versions(context, caller, pipeline).await?.pop() else {
            return Ok(());
        };
        let provenance = lineage::of_dataset(context, caller, spec, None).await?;
        let plan =
            ServicePlan::from_catalog(&control, ServiceRef::current(&spec.service)).unwrap_or_default();
        let Some(feature) = plan.names.iter().find(|name| {
            let sources = control
                .lineage()
                .pii_sources(Owner::Dataset(spec, &provenance), name);
            let is_masked = sources.iter().any(|it| !self.clearance.allows(&control, it));
            is_masked && !newest.masked.contains(name) && !inputs::ignores(pipeline, name)
        }) else {
            return Ok(());
        };
        let reason = format!(
            "the new feature `{feature}` has personal data, and a pipeline without an owner reads only the columns that its dataset \
             already has; have a user who may read it build dataset `{}` once, or add the feature to `exclude`",
            spec.name
        );
        Err(Failure::Denied { reason })
    }

    /// Like a user's build, that of a run must not choose the inputs of a pipeline that may read more.
    async fn check_other_pipelines(
        &self,
        caller: &Caller,
        pipeline: &Pipeline,
        spec: &DatasetSpec,
    ) -> Result<(), Failure> {
        let context = self.authorizer.context();
        let control = self.authorizer.control_state();
        for other in control.pipelines.values() {
            if other.name == pipeline.name || other.dataset != spec.name {
                continue;
            }
            let current = records::template(context, caller, other).await?;
            if inputs::keeps_sources(current.as_ref(), spec) {
                continue;
            }
            let clearance = Clearance::of(context, caller, other).await?;
            let reachable = inputs::reachable(&control, &other.name, &clearance);
            if let Some(column) = reachable.iter().find(|it| !self.clearance.allows(&control, it)) {
                let reason = format!(
                    "building dataset `{}` would choose the inputs of pipeline `{}`, which may read column/{column} while this \
                     one may not; give one of them another dataset",
                    spec.name, other.name
                );
                return Err(Failure::Denied { reason });
            }
        }
        Ok(())
    }

    /// Checks that a run may train on the set that it has built. Changes of its service were authorized against the stored
    /// pipeline, so the run's copy must not read more than that one.
    pub fn check_training_set<'a>(
        &'a self,
        started: &'a Pipeline,
        dataset: &'a DatasetManifest,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let context = self.authorizer.context();
            let control = self.authorizer.control_state();
            let stored = control.pipelines.get(&started.name);
            let is_covered =
                stored.is_some_and(|it| it.owner() == self.owner() && !inputs::widens(it, started));
            if is_covered || matches!(self.clearance, Clearance::All) {
                return Ok(());
            }
            let caller = Caller::internal(RUN_AUTHOR);
            if columns::of_dataset(context, &caller, dataset).await?.is_empty() {
                return Ok(());
            }
            let reason =
                "the pipeline was changed or removed while the run read personal data; start another run"
                    .to_owned();
            Err(Failure::Denied { reason })
        })
    }

    /// The owner, who also owns the stage's jobs.
    pub const fn owner(&self) -> Option<&WorkOwner> {
        self.owner.as_ref()
    }

    /// The PII policy of a run with `predict`. One without an owner was applied while authentication was off, and is unrestricted.
    pub fn pii_policy(&self) -> PiiPolicy {
        match self.clearance {
            Clearance::Owner(_) => PiiPolicy::for_request(&self.authorizer, &self.requester, self.request),
            Clearance::All | Clearance::Established(_) => PiiPolicy::unrestricted(),
        }
    }

    /// Whether a retraining run must mask a column. If not, the read of its PII sources is audited.
    pub fn hides(&self, owner: Owner<'_>, column: &str) -> bool {
        if matches!(self.clearance, Clearance::All) {
            return false;
        }
        let control = self.authorizer.control_state();
        let sources = control.lineage().pii_sources(owner, column);
        if sources
            .iter()
            .any(|source| !self.clearance.allows(&control, source))
        {
            return true;
        }
        for (_, column) in sources.iter().map(columns::permission) {
            self.authorizer
                .audit_read(&self.requester, column, RequestId::Unique(self.request, 0));
        }
        false
    }

    /// Checks that a gate can score a version with the inputs that it is served. Nulls in their place would falsify the comparison.
    pub async fn check_gate(
        &self,
        caller: &Caller,
        version: &ModelVersion,
        holdout: &DatasetManifest,
    ) -> Result<(), Failure> {
        let mut spec = version.spec.clone();
        lineage::complete(self.authorizer.context(), caller, &mut spec).await?;
        let provenance = Provenance::of_version(&version.model, &spec);
        let is_masked =
            |input: &String| holdout.masked.contains(input) || self.hides(Owner::Stored(&provenance), input);
        let Some(input) = columns::unmasked_inputs(&spec).into_iter().find(is_masked) else {
            return Ok(());
        };
        let reason = format!(
            "version {} cannot be evaluated, because its input `{input}` has personal data that the pipeline may not read; \
             give the pipeline an owner that may, with `covey owner transfer`",
            version.number
        );
        Err(Failure::Denied { reason })
    }
}

/// The reads of other projects' views by a deployment's models.
async fn served_shared_reads(
    context: &Context,
    caller: &Caller,
    deployment: &str,
) -> Result<Permissions, Failure> {
    let control = context.control.current();
    let Some(record) = control.deployments.get(deployment) else {
        return Ok(Permissions::new());
    };
    let named = record
        .pinned_service()
        .into_iter()
        .chain(record.spec.rules_reference());
    let mut reads: Permissions = named.flat_map(|it| shared_reads(&control, it)).collect();
    if record.pinned_service().is_some() {
        return Ok(reads);
    }
    for member in record.effective_spec().declared_members() {
        if let Some(version) = records::version(context, caller, &member.model, &member.target).await?
            && let Some(service) = version.pinned_service()
        {
            reads.extend(shared_reads(&control, service));
        }
    }
    Ok(reads)
}

/// The stored pipeline, if only its owner can differ from a run's copy. An owner's permissions never apply to another definition.
fn transferred<'a>(control: &'a ControlState, started: &Pipeline) -> Option<&'a Pipeline> {
    let stored = control.pipelines.get(&started.name)?;
    let mut started = started.clone();
    *started.owner_mut() = stored.owner().cloned();
    (started == *stored).then_some(stored)
}

/// The identity of a pipeline without an owner in the audit log.
fn ownerless() -> Principal {
    Principal {
        name: RUN_AUTHOR.to_owned(),
        method: Method::Job,
        groups: BTreeSet::new(),
        role: None,
        project: None,
    }
}
