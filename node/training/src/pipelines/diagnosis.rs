//! Applies the checks of a run to a pipeline before it runs, and finds parameters that training ignores. Pure.

use covey_ml::Algorithm;
use covey_ml::quality::Metric;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_state::ClusterVersion;
use covey_state::catalog::revision::ServiceRef;
use covey_state::jobs::dataset::{DatasetManifest, Spine};
use covey_state::jobs::job::JobSpec;
use covey_state::jobs::pipeline::Pipeline;
use covey_state::time_span::format_time_span;

use super::run::build_job_spec;
use crate::jobs::options::Options;
use crate::jobs::settings;
use crate::training_data::columns;

/// The longest dataset name that is still a valid name with the suffix `-holdout`.
const DATASET_NAME_BYTES_MAX: usize = 55;

/// The reasons for which every run of a pipeline would fail. `dataset` is the newest version of its dataset, if it is known.
pub fn predictable_failures(
    catalog: &ControlState,
    pipeline: &Pipeline,
    dataset: Option<&DatasetManifest>,
) -> Vec<Failure> {
    let mut found = Vec::new();
    let holdout = pipeline.holdout_micros;
    if let Some(lookback) = pipeline.lookback_micros.filter(|lookback| *lookback <= holdout) {
        let lookback = format_time_span(lookback);
        let holdout = format_time_span(holdout);
        let reason = format!("{lookback} leaves no data to train on before the holdout of {holdout}");
        found.push(Failure::invalid("lookback", reason));
    }
    if pipeline.dataset.len() > DATASET_NAME_BYTES_MAX {
        let reason = format!("the name has more than {DATASET_NAME_BYTES_MAX} characters");
        found.push(Failure::invalid("dataset", reason));
    }
    if let Some(spec) = dataset.map(|dataset| &dataset.spec) {
        if matches!(spec.spine, Spine::File { .. }) {
            let reason = format!(
                "`{}` was built from a file, not from a view or a prediction log",
                spec.name
            );
            found.push(Failure::invalid("dataset", reason));
        }
        if spec.label.is_none() {
            found.push(Failure::invalid(
                "dataset",
                format!("`{}` has no label", spec.name),
            ));
        }
    }
    // A missing deployment may be applied after the pipeline.
    if let Err(failure @ Failure::Invalid { .. }) = super::deployment::declared(catalog, pipeline) {
        found.push(failure);
    }
    if pipeline.run.is_some() {
        return found;
    }
    let job = build_job_spec(pipeline, 0);
    match settings::algorithm(&job, catalog.version()) {
        Err(failure) => found.push(failure),
        Ok(algorithm) => {
            let metric = pipeline.gate_metric.parse::<Metric>();
            if metric.is_ok_and(|metric| !metric.fits(algorithm.output())) {
                let reason = format!(
                    "`{}` does not apply to the predictions of {}",
                    pipeline.gate_metric, job.algorithm
                );
                found.push(Failure::invalid("gate.metric", reason));
            }
            if let Some(dataset) = dataset
                && !pipeline.champion_features
            {
                found.extend(check_columns(catalog, &job, &algorithm, dataset).err());
            }
        }
    }
    found
}

/// The fields of a job that are accepted but do not influence it, each with the reason.
pub fn ignored_parameters(job: &JobSpec, version: ClusterVersion) -> Vec<(&'static str, &'static str)> {
    let mut found = Vec::new();
    if job.run.is_some() && job.seed != 0 {
        found.push(("seed", "a custom job does not receive it"));
    }
    if job.parameters.contains_key("n_jobs") {
        found.push(("parameters.n_jobs", "nodes schedule their own CPUs"));
    }
    let mut searched = job.search.iter().flat_map(|search| search.ranges.keys());
    if searched.any(|name| job.parameters.contains_key(name)) {
        found.push((
            "parameters",
            "the search replaces each one that is also in `search.ranges`",
        ));
    }
    // A search can turn early stopping on.
    if job.parameters.contains_key("validation_fraction")
        && job.search.is_none()
        && settings::algorithm(job, version).is_ok_and(|algorithm| algorithm.held_out_share().is_none())
    {
        let reason = "no rows are held out without `early_stopping_rounds` or `calibration`";
        found.push(("parameters.validation_fraction", reason));
    }
    found
}

/// Validates the job's columns against the dataset as a run would rebuild it, with the current feature service.
fn check_columns(
    catalog: &ControlState,
    job: &JobSpec,
    algorithm: &Algorithm,
    newest: &DatasetManifest,
) -> Result<(), Failure> {
    let service = &newest.spec.service;
    let plan = ServicePlan::from_catalog(catalog, ServiceRef::current(service))
        .map_err(|failure| Failure::invalid("dataset", failure.to_string()))?;
    let mut rebuilt = newest.clone();
    for name in &plan.names {
        if !rebuilt.columns.contains(name) {
            rebuilt.columns.push(name.clone());
        }
    }
    // The number of rows is not known yet.
    let options = Options {
        holdout_fraction: None,
        ..Options::of(job)?
    };
    settings::check_dataset(algorithm, &options, &rebuilt)?;
    let features = columns::select(plan, &rebuilt, job)?;
    algorithm
        .check_constraints(&features)
        .map_err(|error| Failure::invalid("parameters.monotone_constraints", error.to_string()))
}
