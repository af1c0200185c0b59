//! The settings of a pipeline, a training job or a model that have no effect, or with which every run fails.

use covey_proto::v1;
use covey_registry::{import, registry};
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_state::access::ObjectKind;
use covey_state::catalog::revision::ServiceRef;
use covey_state::jobs::job::JobSpec;
use covey_state::jobs::pipeline::Pipeline;
use covey_state::registry::{Artifact, VersionId};
use covey_training::pipelines::{build_job_spec, ignored_parameters, predictable_failures};

use super::spelling::suggest;
use super::{Audit, Checked, Ineffective, ineffective, optional};

pub(super) async fn check_pipeline(audit: &Audit, catalog: &ControlState, pipeline: &Pipeline) -> Checked {
    if let Some(predict) = &pipeline.predict {
        let name = &predict.deployment;
        let is_missing =
            audit.may_describe(ObjectKind::Deployment, name) && !catalog.deployments.contains_key(name);
        if !is_missing {
            return Ok(Vec::new());
        }
        let problem = format!("deployment `{name}` does not exist, so every run fails");
        let field = if pipeline.is_replay() { "replay.deployment" } else { "predict.deployment" };
        let found = ineffective(field, problem, "apply it, or correct the name");
        return Ok(vec![found]);
    }
    let pipeline = &catalog.pipeline_with_current_names(pipeline);
    let mut found = ignored(&build_job_spec(pipeline, 0), catalog);
    if let Some(problem) = covey_training::pipelines::ineffective_margin(pipeline) {
        found.push(ineffective("gate.margin", problem, "use a margin closer to 0"));
    }
    let mut dataset = None;
    if audit.may_describe(ObjectKind::Dataset, &pipeline.dataset) {
        let name = &pipeline.dataset;
        match covey_datasets::dataset::newest_manifest(&audit.context, &audit.caller, name).await {
            Ok(newest) => dataset = Some(newest),
            Err(failure @ (Failure::NotFound { .. } | Failure::Rejected(_))) => {
                let problem = format!("every run fails: {failure}");
                found.push(ineffective(
                    "dataset",
                    problem,
                    "build the dataset, or correct its name",
                ));
            }
            Err(failure) => return Err(failure),
        }
    }
    let dataset = dataset.filter(|it| audit.may_describe(ObjectKind::Service, &it.spec.service));
    let service = dataset.as_ref().map(|it| ServiceRef::current(&it.spec.service));
    let plan = service.and_then(|service| ServicePlan::from_catalog(catalog, service).ok());
    let features = plan.map(|plan| plan.names).unwrap_or_default();
    let unknown = pipeline.exclude.iter().find(|name| !features.contains(name));
    for failure in predictable_failures(catalog, pipeline, dataset.as_ref()) {
        let (field, reason) = match failure {
            Failure::Invalid { field, reason } => (field, reason),
            other => ("parameters".to_owned(), other.to_string()),
        };
        let fix = match unknown {
            Some(name) if field == "exclude" => suggest(name, &features, "correct or remove the name"),
            _ => "correct the pipeline and apply it again".to_owned(),
        };
        found.push(ineffective(&field, format!("every run fails: {reason}"), fix));
    }
    Ok(found)
}

pub(super) async fn check_job(audit: &Audit, id: &str) -> Checked {
    let job = optional(covey_training::job(&audit.context, &audit.caller, id).await)?;
    let catalog = audit.context.control.current();
    Ok(job.map(|job| ignored(&job.spec, &catalog)).unwrap_or_default())
}

/// Reports reference rows that a reused version did not get.
pub(super) async fn check_reference(audit: &Audit, id: &VersionId, reference: &v1::Artifact) -> Checked {
    let context = &audit.context;
    let caller = &audit.caller;
    let Some(version) = optional(registry::version(context, caller, &id.model, id.number).await)? else {
        return Ok(Vec::new());
    };
    let reference = Artifact::try_from(reference.clone())?;
    if import::has_reference(context, caller, &version, &reference).await? {
        return Ok(Vec::new());
    }
    let state = match version.spec.profile {
        Some(_) => "keeps its other reference rows",
        None => "has no reference",
    };
    let problem = format!("{id} has the same file and was reused, but it {state}");
    let fix = "register a new version with `covey model import --reference`";
    Ok(vec![ineffective("reference", problem, fix)])
}

fn ignored(spec: &JobSpec, catalog: &ControlState) -> Vec<Ineffective> {
    let found = ignored_parameters(spec, catalog.version()).into_iter();
    found
        .map(|(field, problem)| ineffective(field, problem, "remove it"))
        .collect()
}
