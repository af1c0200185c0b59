//! Builds a trained model's report with one more pass over all partitions.

use std::collections::BTreeMap;

use covey_ml::report::Report;
use covey_ml::report::sums::ReportSums;
use covey_ml::search::Search;
use covey_ml::training::task::{Partial, Task};
use covey_ml::training::trainer::Trainer;
use covey_ml::training::{TrainedModel, TrainingSpec};
use covey_registry::registry::report::{ModelReport, TrainedOn};
use covey_runtime::error::Failure;
use covey_state::ClusterFeature;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::jobs::job::Job;

use crate::jobs::claim::Claim;
use crate::jobs::free_text;
use crate::jobs::options::Options;
use crate::workers::fan_out;
use crate::workers::order::WorkerTask;

/// The report; `None` in a cluster with release 0.1 nodes, which do not support it. `names` are the class names, if any.
pub(crate) async fn report(
    claim: &Claim,
    dataset: &DatasetManifest,
    (trainer, trained): (&Trainer, &TrainedModel),
    search: Option<&Search>,
    names: &[String],
) -> Result<Option<ModelReport>, Failure> {
    let Claim { context, job, .. } = claim;
    if context
        .control
        .current()
        .version()
        .lacks(ClusterFeature::ExtendedTraining)
    {
        return Ok(None);
    }
    let order = WorkerTask {
        dataset: dataset.clone(),
        whole: !trainer.spec().algorithm.is_distributed(),
        task: Task::Report {
            spec: trainer.spec().clone(),
            artifact: trained.artifact.clone(),
            profile: trained.profile.clone(),
        },
    };
    let partials = fan_out::gather(context, &job.id, job.epoch, &order).await?;
    let sums = merge_sums(partials)?;
    let warnings = free_text::warnings(context, dataset, &trainer.spec().features).await?;
    let model = (&trained.artifact, &trained.profile);
    Ok(Some(ModelReport {
        trained_on: trained_on(job, dataset, trainer.spec(), search),
        report: Report::new(model, &sums, names, trainer.curve()),
        warnings,
        holdout_scores: None,
        training_period: None,
    }))
}

/// The sums of all partitions, added up in their order.
fn merge_sums(partials: Vec<Partial>) -> Result<ReportSums, Failure> {
    let failed = |error: covey_ml::Error| Failure::internal("reporting on a model", error);
    let mut total: Option<ReportSums> = None;
    for partial in partials {
        let Partial::Report(next) = partial else {
            let source = format!("a worker returned `{}`", partial.name());
            return Err(Failure::internal("reporting on a model", source));
        };
        match &mut total {
            None => total = Some(*next),
            Some(total) => total.merge(&next).map_err(failed)?,
        }
    }
    total.ok_or_else(|| Failure::internal("reporting on a model", "there are no partitions"))
}

fn trained_on(
    job: &Job,
    dataset: &DatasetManifest,
    spec: &TrainingSpec,
    search: Option<&Search>,
) -> TrainedOn {
    let best = search.and_then(Search::best);
    let mut parameters = job.spec.parameters.clone();
    parameters.extend(best.iter().flat_map(|trial| trial.parameters.clone()));
    // The chosen trial's folds in its last rung, which trained on the most rows.
    let folds = best.and_then(|trial| trial.rungs.last());
    let mut search_metrics: BTreeMap<String, f64> = BTreeMap::new();
    for outcome in folds.into_iter().flatten() {
        for (name, value) in &outcome.metrics {
            #[allow(clippy::cast_precision_loss, reason = "there are at most 20 folds")]
            let share = value / folds.map_or(1, Vec::len) as f64;
            *search_metrics.entry(name.clone()).or_default() += share;
        }
    }
    TrainedOn {
        dataset: (dataset.spec.name.clone(), dataset.version),
        rows: dataset.rows,
        label: spec.label.clone(),
        features: spec.features.iter().map(|feature| feature.name.clone()).collect(),
        algorithm: job.spec.algorithm.clone(),
        parameters,
        text_parameters: job.spec.text_parameters.clone(),
        seed: Options::of(&job.spec).map_or(job.spec.seed, |options| options.seed),
        job: job.id.clone(),
        search_metrics,
    }
}
