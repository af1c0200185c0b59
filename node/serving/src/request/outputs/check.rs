//! Type-checks outputs when a deployment is declared, and when a version loads.

use covey_proto::convert::inference::computed;
use covey_proto::convert::inference::datatype::Datatype;
use covey_proto::node::v1::DeploymentReplicas;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::revisions;
use covey_runtime::service_plan::ServicePlan;
use covey_state::registry::ModelVersion;
use covey_state::serving::checks::check_deployment;
use covey_state::serving::deployment::{Deployment, DeploymentRecord};
use covey_state::serving::ensemble::{Ensemble, Member};
use covey_state::serving::outputs::VERSION_COLUMN;
use covey_state::{ClusterFeature, DataType};

use super::{ModelResults, OutputPlan};
use crate::replicas::loaded::LoadedVersion;
use crate::request::ensemble::{self, deployment_of, member_entry};
use crate::request::pinned::{PinnedVersion, resolve};

/// Rejects outputs that do not fit the target version, or the version that keeps serving during a rollout. If the model does not
/// exist yet, they are checked when it loads.
pub(crate) async fn check_declaration(
    context: &Context,
    caller: &Caller,
    spec: &Deployment,
) -> Result<(), Failure> {
    let catalog = context.control.current();
    // Before cluster version 3, the command itself is rejected with a hint.
    if spec.outputs.is_empty() || catalog.version().lacks(ClusterFeature::DeploymentOutputs) {
        return Ok(());
    }
    check_deployment(spec)?;
    let existing = catalog.deployments.get(&spec.name);
    let service_revision = match (spec.default_service(), existing) {
        (None, _) => None,
        (Some(_), Some(existing)) if existing.spec.keeps_pin(spec) => existing.service_revision,
        (Some(service), _) => revisions::pin(context, caller, service).await?.1,
    };
    let record = DeploymentRecord {
        spec: spec.clone(),
        revision: 0,
        placement: Vec::new(),
        changed_at: context.clock.now(),
        progress: None,
        scaled: None,
        last_switch: None,
        service_revision,
        earlier_log_sample: None,
        incarnation: None,
        owner: None,
        approval: None,
    };
    let keeps_serving = |it: &&DeploymentRecord| {
        it.spec.model == spec.model && (spec.rollout.is_some() || it.spec.target == spec.target)
    };
    let stable = existing
        .filter(keeps_serving)
        .map(|it| it.effective_spec().primary());
    let stable = stable.filter(|stable| *stable != spec.primary());
    for primary in [Some(spec.primary()), stable].into_iter().flatten() {
        match check_models(context, caller, &record, primary).await {
            Ok(()) | Err(Failure::NotFound { .. }) => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

async fn check_models(
    context: &Context,
    caller: &Caller,
    record: &DeploymentRecord,
    primary: Member,
) -> Result<(), Failure> {
    let spec = &record.spec;
    let mut members = vec![primary];
    if let Some(ensemble) = &spec.ensemble {
        members.extend(ensemble.steps.iter().map(|step| step.member.clone()));
    }
    let mut models = Vec::with_capacity(members.len());
    for member in &members {
        let id = resolve(context, caller, member).await?;
        models.push(PinnedVersion::load(context, caller, &id, None).await?);
    }
    let version = ensemble::public_version(context, caller, record, models[0].version().clone()).await?;
    let results = ModelResults::new(spec, models.iter().map(PinnedVersion::model));
    let catalog = context.control.current();
    if let Some(service) = spec.rules_reference().and(version.spec.pinned_service()) {
        ServicePlan::from_catalog(&catalog, service)?.check_available(&version.spec.signature)?;
    }
    OutputPlan::new(&catalog, spec, &version, &results).map(drop)
}

/// Rejects a version that cannot provide the outputs of the deployment that has this replica table entry. The members of an ensemble
/// are checked together, when it is assembled.
pub(crate) fn check_version(
    catalog: &ControlState,
    entry: &str,
    loaded: &LoadedVersion,
) -> Result<(), Failure> {
    let spec = catalog.deployments.get(deployment_of(entry)).map(|it| &it.spec);
    let Some(spec) = spec.filter(|spec| !spec.outputs.is_empty()) else {
        return Ok(());
    };
    let results = ModelResults {
        is_fallback: is_fallback(spec, entry),
        ..ModelResults::new(spec, [&loaded.model])
    };
    if !results.is_fallback && spec.ensemble.as_ref().is_some_and(|it| !it.members().is_empty()) {
        return Ok(());
    }
    OutputPlan::new(catalog, spec, &loaded.version, &results).map(drop)
}

/// The tensors of a deployment's outputs, for the version that `report` describes. Without the models, steps count as numbers.
pub(crate) fn describe(
    catalog: &ControlState,
    spec: &Deployment,
    version: &ModelVersion,
    report: &DeploymentReplicas,
) -> Vec<(String, Datatype)> {
    let steps = spec.ensemble.iter().flat_map(|ensemble| &ensemble.steps);
    let results = ModelResults {
        names: report.outputs.clone(),
        classes: report.classes,
        columns: version.spec.columns().to_vec(),
        steps: steps
            .map(|step| (step.input.clone(), DataType::Float64))
            .collect(),
        is_fallback: false,
    };
    let plan = (!spec.outputs.is_empty()).then(|| OutputPlan::new(catalog, spec, version, &results));
    let Some(Ok(plan)) = plan else {
        return Vec::new();
    };
    let columns = plan.columns().iter();
    let tensors = columns.map(|column| (column.name.clone(), computed::datatype(column.data_type)));
    tensors
        .chain([(VERSION_COLUMN.to_owned(), Datatype::Bytes)])
        .collect()
}

/// Whether this is the entry of the deployment's fallback model.
pub(super) fn is_fallback(spec: &Deployment, entry: &str) -> bool {
    let fallback = spec.ensemble.as_ref().and_then(Ensemble::fallback_member);
    fallback.is_some_and(|member| member_entry(&spec.name, member) == entry)
}
