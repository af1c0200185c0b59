//! Training and batch prediction jobs.

use covey_state::Timestamp;
use covey_state::jobs::custom_job::Program;
use covey_state::jobs::job::{BatchPrediction, Job, JobSpec, JobState, RowTime, SearchMethod, SearchSpec};
use covey_state::registry::Artifact;

use super::{InvalidField, non_empty};
use crate::v1;
use crate::v1::batch_prediction::AsOf;

impl TryFrom<v1::BatchPrediction> for BatchPrediction {
    type Error = InvalidField;

    fn try_from(batch: v1::BatchPrediction) -> Result<Self, InvalidField> {
        let file = batch.file.into_iter().map(Artifact::try_from);
        Ok(Self {
            deployment: batch.deployment,
            version: batch.version,
            file: file.collect::<Result<_, _>>()?,
            rows: batch.rows,
            partition_rows: batch.piece_rows,
            service: None,
            pinned_deployment: None,
            sources: Vec::new(),
            input: None,
            replay: None,
            raw: batch.raw,
            as_of: batch.as_of.map(|as_of| match as_of {
                AsOf::AsOfColumn(column) => RowTime::Column(column),
                AsOf::AsOfMicros(micros) => RowTime::Fixed(Timestamp::from_micros(micros)),
            }),
        })
    }
}

impl From<BatchPrediction> for v1::BatchPrediction {
    fn from(batch: BatchPrediction) -> Self {
        Self {
            deployment: batch.deployment,
            file: batch.file.into_iter().map(v1::Artifact::from).collect(),
            raw: batch.raw,
            as_of: batch.as_of.map(|as_of| match as_of {
                RowTime::Column(column) => AsOf::AsOfColumn(column),
                RowTime::Fixed(at) => AsOf::AsOfMicros(at.micros()),
            }),
            version: batch.version,
            rows: batch.rows,
            piece_rows: batch.partition_rows,
            to_view: String::new(),
        }
    }
}

/// Default numbers of trials and cross-validation folds.
const TRIALS: u32 = 20;
const FOLDS: u32 = 3;

impl TryFrom<v1::Search> for SearchSpec {
    type Error = InvalidField;

    fn try_from(search: v1::Search) -> Result<Self, InvalidField> {
        let method = match search.method.as_str() {
            "random" => SearchMethod::Random,
            "halving" => SearchMethod::Halving,
            other => {
                let reason = format!("`{other}` is neither random nor halving");
                return Err(InvalidField::new("search.method", reason));
            }
        };
        let or_default = |value: u32, fallback: u32| if value == 0 { fallback } else { value };
        Ok(Self {
            method,
            trials: or_default(search.trials, TRIALS),
            folds: or_default(search.folds, FOLDS),
            metric: non_empty(search.metric),
            ranges: search.ranges,
            group_column: non_empty(search.group_column),
        })
    }
}

impl From<SearchSpec> for v1::Search {
    fn from(search: SearchSpec) -> Self {
        let method = match search.method {
            SearchMethod::Random => "random",
            SearchMethod::Halving => "halving",
        };
        Self {
            method: method.to_owned(),
            trials: search.trials,
            folds: search.folds,
            metric: search.metric.unwrap_or_default(),
            ranges: search.ranges,
            group_column: search.group_column.unwrap_or_default(),
        }
    }
}

impl TryFrom<v1::JobSpec> for JobSpec {
    type Error = InvalidField;

    fn try_from(spec: v1::JobSpec) -> Result<Self, InvalidField> {
        Ok(Self {
            dataset: spec.dataset,
            dataset_version: spec.dataset_version,
            algorithm: spec.algorithm,
            parameters: spec.parameters,
            seed: spec.seed,
            exclude: spec.exclude,
            model: spec.model,
            alias: non_empty(spec.alias),
            batch: spec.batch.map(BatchPrediction::try_from).transpose()?,
            text_parameters: spec.text_parameters,
            search: spec.search.map(SearchSpec::try_from).transpose()?,
            run: spec.run.map(Program::try_from).transpose()?.map(Box::new),
            build: None,
        })
    }
}

impl From<JobSpec> for v1::JobSpec {
    fn from(spec: JobSpec) -> Self {
        Self {
            dataset: spec.dataset,
            dataset_version: spec.dataset_version,
            algorithm: spec.algorithm,
            parameters: spec.parameters,
            seed: spec.seed,
            exclude: spec.exclude,
            model: spec.model,
            alias: spec.alias.unwrap_or_default(),
            batch: spec.batch.map(v1::BatchPrediction::from),
            text_parameters: spec.text_parameters,
            search: spec.search.map(v1::Search::from),
            run: spec.run.map(|program| v1::Program::from(*program)),
        }
    }
}

impl From<Job> for v1::Job {
    fn from(job: Job) -> Self {
        let (state, version, reason) = match job.state {
            JobState::Pending => (v1::JobState::Pending, 0, String::new()),
            JobState::Running => (v1::JobState::Running, 0, String::new()),
            JobState::Succeeded { version } => (v1::JobState::Succeeded, version, String::new()),
            JobState::Failed { reason } => (v1::JobState::Failed, 0, reason),
            JobState::Cancelled => (v1::JobState::Cancelled, 0, String::new()),
        };
        Self {
            id: job.id,
            build: job.spec.build.as_ref().map(|build| v1::DatasetBuild {
                service: build.spec.service.clone(),
                rows: build.rows,
                warnings: build.warnings.clone(),
            }),
            replay: job.spec.replay().is_some(),
            spec: Some(job.spec.into()),
            state: state.into(),
            reason,
            version,
            epoch: job.epoch,
            coordinator: job.coordinator.map(|node| node.to_string()).unwrap_or_default(),
            step: job.step,
            losses: job.losses,
            metrics: job.metrics,
            submitted_at_micros: job.submitted_at.micros(),
            updated_at_micros: job.updated_at.micros(),
            submitted_by: job.submitted_by,
            owner: covey_state::access::WorkOwner::label(job.owner.as_ref()),
            progress: None,
            warnings: Vec::new(),
            output: job.output.into_iter().map(v1::Artifact::from).collect(),
            parts: job.files.parts.into_iter().map(Into::into).collect(),
            exports: job.files.exports,
            erased_at_micros: job.erased_at.map(Timestamp::micros),
        }
    }
}

#[cfg(test)]
mod tests {
    use covey_state::Digest;

    use super::*;

    #[test]
    fn specs_round_trip() {
        for alias in [None, Some("champion".to_owned())] {
            let spec = JobSpec {
                dataset: "flights".to_owned(),
                dataset_version: 1,
                algorithm: "random_forest".to_owned(),
                parameters: [("trees".to_owned(), 50.0)].into(),
                seed: 7,
                exclude: vec!["hour".to_owned()],
                model: "delay".to_owned(),
                alias,
                batch: None,
                run: None,
                build: None,
                text_parameters: [("objective".to_owned(), "regression".to_owned())].into(),
                search: Some(SearchSpec {
                    method: SearchMethod::Halving,
                    trials: 9,
                    folds: 2,
                    metric: None,
                    ranges: [("trees".to_owned(), "10..90".to_owned())].into(),
                    group_column: Some("carrier".to_owned()),
                }),
            };
            assert_eq!(JobSpec::try_from(v1::JobSpec::from(spec.clone())), Ok(spec));
        }
    }

    #[test]
    fn batch_predictions_round_trip() {
        let digest = Digest::of(b"rows");
        let part = Artifact {
            name: "rows.parquet".to_owned(),
            bytes: 4,
            digest,
            chunks: vec![digest],
        };
        let times = [
            None,
            Some(RowTime::Column("paid_at".to_owned())),
            Some(RowTime::Fixed(Timestamp::from_micros(7))),
        ];
        for as_of in times {
            let batch = BatchPrediction {
                deployment: "live".to_owned(),
                version: 3,
                file: vec![part.clone(); 2],
                rows: 9,
                partition_rows: 4,
                pinned_deployment: None,
                sources: Vec::new(),
                input: None,
                replay: None,
                service: None,
                raw: true,
                as_of,
            };
            assert_eq!(
                BatchPrediction::try_from(v1::BatchPrediction::from(batch.clone())),
                Ok(batch)
            );
        }
    }
}
