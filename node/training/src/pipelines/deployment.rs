//! What a pipeline's runs take from a deployment: its label policy, and the periods in which its inputs were broken.

use std::ops::Range;

use covey_datasets::dataset::BuildOptions;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::jobs::dataset::{DatasetSpec, Spine};
use covey_state::jobs::pipeline::{Pipeline, PipelineRun};
use covey_state::serving::deployment::{Deployment, Target};

use super::ranges;

/// Whether a promotion changes the deployment's version.
pub(super) fn follows_alias(deployment: &Deployment, pipeline: &Pipeline) -> bool {
    deployment.model == pipeline.model
        && matches!(&deployment.target, Target::Alias(alias) if *alias == pipeline.alias)
}

/// The deployment that a pipeline names. Fails unless it follows the pipeline's alias.
pub(super) fn declared<'a>(
    catalog: &'a ControlState,
    pipeline: &Pipeline,
) -> Result<Option<&'a Deployment>, Failure> {
    let Some(name) = &pipeline.deployment else {
        return Ok(None);
    };
    let record = catalog
        .deployments
        .get(name)
        .ok_or_else(|| Failure::not_found("deployment", name))?;
    if !follows_alias(&record.spec, pipeline) {
        let reason = format!(
            "`{name}` does not follow the alias `{}@{}`",
            pipeline.model, pipeline.alias
        );
        return Err(Failure::invalid("deployment", reason));
    }
    Ok(Some(&record.spec))
}

/// The longest label maturity of the pipeline's deployment, and of the one whose prediction log has the examples.
pub(super) fn maturity_micros(catalog: &ControlState, pipeline: &Pipeline, spec: &DatasetSpec) -> i64 {
    let logging = match &spec.spine {
        Spine::Served { deployment, .. } => Some(deployment),
        Spine::View { .. } | Spine::File { .. } | Spine::Grid(_) => None,
    };
    let names = pipeline.deployment.iter().chain(logging);
    let policies = names.filter_map(|name| catalog.deployments.get(name)?.spec.labels.as_ref());
    policies.map(|policy| policy.maturity_micros).max().unwrap_or(0)
}

/// The options for a run's training set or holdout set.
pub(super) fn build_options(
    catalog: &ControlState,
    pipeline: &Pipeline,
    service_revision: Option<u64>,
) -> Result<BuildOptions, Failure> {
    // The policy of a recommender labels its impressions, which are not the rows of a view.
    let deployment = declared(catalog, pipeline)?.filter(|it| it.retrieval.is_none());
    Ok(BuildOptions {
        part_rows: None,
        service_revision,
        labels: deployment.and_then(|it| it.labels.clone()),
    })
}

/// The windows with broken inputs in a holdout period, if the run avoids those. A candidate that has learned the fault
/// would win there. A user's run keeps them, because the change may be intended.
pub(super) async fn faulty_windows(
    context: &Context,
    run: &PipelineRun,
    holdout: &DatasetSpec,
) -> Result<Vec<Range<Timestamp>>, Failure> {
    match &run.pipeline.deployment {
        Some(name) if run.pipeline.skip_faults && run.is_automatic() => {
            let (from, until) = ranges::range(holdout)?;
            covey_drift::faulty_windows(context, name, from..until).await
        }
        Some(_) | None => Ok(Vec::new()),
    }
}
