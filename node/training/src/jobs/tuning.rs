//! Hyperparameter search: runs a job's trials one at a time on all nodes, and records each result.
//!
//! Invariant: the next trial depends only on the log, so a new coordinator loses at most the training in progress.

use std::collections::BTreeMap;

use covey_ml::search::plan::{Method, Plan};
use covey_ml::search::space::{Range, default_ranges};
use covey_ml::search::{Attempt, Outcome, Search};
use covey_ml::training::TrainingSpec;
use covey_ml::training::fold::{self, Split};
use covey_ml::training::trainer::Trainer;
use covey_ml::{Algorithm, Error};
use covey_proto::v1;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::jobs::job::{JobSpec, SearchMethod, SearchSpec};

use crate::jobs::claim::Claim;
use crate::jobs::options::Options;
use crate::quality::evaluate;
use crate::workers::order::WorkerTask;
use crate::workers::{fan_out, growth};

/// The algorithm of a job with some of its hyperparameters replaced.
pub(crate) fn algorithm(spec: &JobSpec, chosen: &BTreeMap<String, f64>) -> covey_ml::Result<Algorithm> {
    let Options {
        mut numbers,
        strings,
        seed,
        ..
    } = Options::of(spec).map_err(|failure| Error::Fit {
        algorithm: "a trial",
        reason: failure.to_string(),
    })?;
    numbers.extend(chosen.iter().map(|(name, value)| (name.clone(), *value)));
    Algorithm::from_parameters(&spec.algorithm, &numbers, &strings, seed)
}

/// A job's search plan, without folds. Rejects ranges that the algorithm does not accept.
pub(crate) fn plan(spec: &JobSpec, search_spec: &SearchSpec) -> Result<Plan, Failure> {
    let invalid = |field: &str, error: &Error| Failure::invalid(field, error.to_string());
    let mut ranges = BTreeMap::new();
    for (name, text) in &search_spec.ranges {
        let fractional = algorithm(spec, &[(name.clone(), 1.5)].into());
        let is_integer = matches!(fractional, Err(Error::NotInteger { .. }));
        let range = Range::parse(text, is_integer);
        ranges.insert(
            name.clone(),
            range.map_err(|error| invalid(&format!("search.ranges.{name}"), &error))?,
        );
    }
    if ranges.is_empty() {
        // Parameters that the job sets explicitly are not searched.
        let free = default_ranges(&spec.algorithm).filter(|(name, _)| is_unset(spec, name));
        ranges.extend(free.map(|(name, range)| (name.to_owned(), range)));
    }
    let plan = Plan {
        method: match search_spec.method {
            SearchMethod::Random => Method::Random,
            SearchMethod::Halving => Method::Halving,
        },
        trials: search_spec.trials,
        folds: Vec::new(),
        seed: Options::of(spec)?.seed,
        metric: search_spec.metric.clone(),
        ranges,
    };
    let checked = plan.check(|chosen| algorithm(spec, chosen));
    checked.map_err(|error| invalid("search", &error))?;
    Ok(plan)
}

/// Whether a hyperparameter is not set yet, under any of its names.
fn is_unset(spec: &JobSpec, name: &str) -> bool {
    let Some((_, range)) = default_ranges(&spec.algorithm).find(|(known, _)| *known == name) else {
        return false;
    };
    let value = range.boundary_values().first().copied().unwrap_or_default();
    !spec.parameters.contains_key(name)
        && !spec.text_parameters.contains_key(name)
        && algorithm(spec, &[(name.to_owned(), value)].into()).is_ok()
}

/// Rejects a search that cannot run on this dataset.
pub(crate) fn check(
    spec: &JobSpec,
    search_spec: &SearchSpec,
    dataset: &DatasetManifest,
) -> Result<(), Failure> {
    if algorithm(spec, &BTreeMap::new()).is_ok_and(|known| !known.output().is_supervised()) {
        let reason = format!("`{}` uses no label, so trials cannot be scored", spec.algorithm);
        return Err(Failure::invalid("search", reason));
    }
    plan(spec, search_spec)?;
    fold::check(search_spec.folds).map_err(|error| Failure::invalid("search.folds", error.to_string()))?;
    match &search_spec.group_column {
        Some(column) if !dataset.columns.contains(column) => {
            let reason = format!("`{column}` is not a column of `{}`", dataset.spec.name);
            Err(Failure::invalid("search.group_column", reason))
        }
        _ => Ok(()),
    }
}

/// Starts a job's search: samples the trials and splits the rows into folds.
pub(crate) async fn begin(
    context: &Context,
    spec: &JobSpec,
    search_spec: &SearchSpec,
    dataset: &DatasetManifest,
    trainer: &Trainer,
) -> Result<Search, Failure> {
    let plan = plan(spec, search_spec)?;
    let folds = match &search_spec.group_column {
        Some(column) => Split::by_group(column, search_spec.folds),
        None => {
            let column = dataset.spec.time_column();
            let times = evaluate::column(context, dataset, column).await?;
            let times = trainer.spec().algorithm.training_times(times);
            match crate::training_data::time_split::label_gap(dataset) {
                Some(gap) => Split::by_time_with_gap(column, times, search_spec.folds, gap),
                None => Split::by_time(column, times, search_spec.folds),
            }
        }
    };
    let folds = folds.map_err(|error| Failure::invalid("search.folds", error.to_string()))?;
    Ok(Search::new(Plan { folds, ..plan }))
}

/// Trains once, and evaluates on the validation fold.
pub(crate) async fn attempt(
    claim: &Claim,
    dataset: &DatasetManifest,
    search: &Search,
    attempt: Attempt,
    spec: &TrainingSpec,
) -> Result<Outcome, Failure> {
    let Claim { context, job, .. } = claim;
    let (done, total) = search.progress();
    let progress = v1::JobProgress {
        stage: "settings".to_owned(),
        done: done.into(),
        total: total.into(),
        rows: dataset.rows,
        ..v1::JobProgress::default()
    };
    let _guard = context.jobs.begin(&job.id, progress);
    let chosen = &search.trials[attempt.trial as usize].parameters;
    let algorithm = algorithm(&job.spec, chosen).map_err(data_error)?;
    let algorithm = algorithm.with_sampling(spec.algorithm.sampling());
    let algorithm = algorithm.with_test_split(spec.algorithm.test_split().cloned());
    let whole = !algorithm.is_distributed();
    let spec = TrainingSpec {
        algorithm: algorithm.for_fold(search.fold(&attempt)),
        ..spec.clone()
    };
    let partitions = if whole { 1 } else { dataset.partitions.len() };
    let mut trainer = Trainer::new(spec, partitions).map_err(data_error)?;
    let mut curve = Vec::new();
    while trainer.trial_metrics().is_none()
        && let Some(task) = trainer.next_task()
    {
        if trainer.tree_training().is_some() {
            (trainer, curve) = growth::grow_for_trial(claim, dataset, trainer).await?;
            continue;
        }
        let order = WorkerTask {
            dataset: dataset.clone(),
            whole,
            task,
        };
        let partials = fan_out::gather(context, &job.id, job.epoch, &order).await?;
        let advance = move || trainer.advance(partials).map(|_| trainer);
        trainer = context.compute.run(advance).await.map_err(data_error)?;
    }
    let metrics = trainer.trial_metrics().cloned().unwrap_or_default();
    if search.plan.score(&metrics).is_nan() {
        let available: Vec<&str> = metrics.keys().map(String::as_str).collect();
        let reason = format!(
            "cannot be measured on fold {}; available metrics: {}",
            attempt.fold + 1,
            available.join(", ")
        );
        return Err(Failure::invalid("search.metric", reason));
    }
    Ok(Outcome::new(metrics, &curve))
}

/// A trainer for the best setting, with all rows.
pub(crate) fn best(spec: &JobSpec, search: &Search, trainer: &Trainer) -> Result<Trainer, Failure> {
    let chosen = search.best().map(|trial| &trial.parameters);
    let chosen = chosen.ok_or_else(|| Failure::invalid("search", "no trial could be scored"))?;
    let sampling = trainer.spec().algorithm.sampling();
    let spec = TrainingSpec {
        algorithm: algorithm(spec, chosen)
            .map_err(data_error)?
            .with_sampling(sampling),
        ..trainer.spec().clone()
    };
    Trainer::new(spec, trainer.partitions()).map_err(data_error)
}

fn data_error(error: Error) -> Failure {
    Failure::invalid("training data", error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec() -> JobSpec {
        JobSpec {
            dataset: "trips".to_owned(),
            dataset_version: 1,
            algorithm: "gradient_boosting".to_owned(),
            parameters: [("num_leaves".to_owned(), 15.0)].into(),
            seed: 7,
            exclude: Vec::new(),
            model: "late".to_owned(),
            alias: None,
            batch: None,
            text_parameters: BTreeMap::new(),
            run: None,
            build: None,
            search: None,
        }
    }

    fn make_search(ranges: &[(&str, &str)]) -> SearchSpec {
        let range = |(name, text): &(&str, &str)| ((*name).to_owned(), (*text).to_owned());
        SearchSpec {
            method: SearchMethod::Random,
            trials: 5,
            folds: 2,
            metric: None,
            ranges: ranges.iter().map(range).collect(),
            group_column: None,
        }
    }

    #[test]
    fn explicit_parameters_are_searched_only_on_request() {
        let defaults = plan(&spec(), &make_search(&[])).unwrap();
        assert!(defaults.ranges.contains_key("learning_rate") && !defaults.ranges.contains_key("num_leaves"));
        let explicit = plan(
            &spec(),
            &make_search(&[("num_leaves", "7..31"), ("eta", "0.1..0.2")]),
        )
        .unwrap();
        assert!(explicit.ranges["num_leaves"].whole && !explicit.ranges["eta"].whole);
        assert_eq!(explicit.ranges.len(), 2);
    }

    #[test]
    fn invalid_range_is_rejected_by_name() {
        for (range, expected) in [
            (("num_leaves", "7"), None),
            (
                ("num_leaves", "1..7"),
                Some("num_leaves: 1 found, at least 2 needed"),
            ),
            (("num_leaf", "1..7"), Some("has no parameter `num_leaf`")),
            (("eta", "high"), Some("range is high: must be LOW..HIGH")),
        ] {
            let found = plan(&spec(), &make_search(&[range])).map_err(|failure| failure.to_string());
            match expected {
                None => assert!(found.is_ok()),
                Some(expected) => assert!(found.unwrap_err().contains(expected), "{range:?}"),
            }
        }
    }
}
