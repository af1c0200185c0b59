//! Experiments and runs.

use covey_state::Timestamp;
use covey_state::registry::tracking::{
    DatasetInput, Experiment, FileEntry, MetricValue, Point, RunContent, RunStatus,
};

use super::{InvalidField, convert_all};
use crate::v1;

impl From<Experiment> for v1::Experiment {
    fn from(experiment: Experiment) -> Self {
        Self {
            id: experiment.id,
            name: experiment.name,
            tags: experiment.tags,
            created_at_micros: experiment.created_at.micros(),
            updated_at_micros: experiment.updated_at.micros(),
            deleted_at_micros: experiment.deleted_at.map(Timestamp::micros),
        }
    }
}

impl From<RunStatus> for v1::RunStatus {
    fn from(status: RunStatus) -> Self {
        match status {
            RunStatus::Running => Self::Running,
            RunStatus::Scheduled => Self::Scheduled,
            RunStatus::Finished => Self::Finished,
            RunStatus::Failed => Self::Failed,
            RunStatus::Killed => Self::Killed,
        }
    }
}

/// The status that a request sets; `None` leaves it unchanged.
///
/// # Errors
/// If `number` is not a known status.
pub fn run_status(number: i32) -> Result<Option<RunStatus>, InvalidField> {
    match v1::RunStatus::try_from(number) {
        Ok(v1::RunStatus::Unspecified) => Ok(None),
        Ok(v1::RunStatus::Running) => Ok(Some(RunStatus::Running)),
        Ok(v1::RunStatus::Scheduled) => Ok(Some(RunStatus::Scheduled)),
        Ok(v1::RunStatus::Finished) => Ok(Some(RunStatus::Finished)),
        Ok(v1::RunStatus::Failed) => Ok(Some(RunStatus::Failed)),
        Ok(v1::RunStatus::Killed) => Ok(Some(RunStatus::Killed)),
        Err(_) => Err(InvalidField::new(
            "status",
            format!("`{number}` is not a known status"),
        )),
    }
}

impl From<Point> for v1::MetricPoint {
    fn from(point: Point) -> Self {
        Self {
            metric: point.metric,
            value: point.value.get(),
            at_micros: point.at.micros(),
            step: point.step,
        }
    }
}

impl From<v1::MetricPoint> for Point {
    fn from(point: v1::MetricPoint) -> Self {
        Self {
            metric: point.metric,
            value: MetricValue::new(point.value),
            at: Timestamp::from_micros(point.at_micros),
            step: point.step,
            other: None,
            dataset: None,
        }
    }
}

impl From<DatasetInput> for v1::RunDataset {
    fn from(mut dataset: DatasetInput) -> Self {
        Self {
            context: dataset.tags.remove(DatasetInput::CONTEXT).unwrap_or_default(),
            name: dataset.name,
            digest: dataset.digest,
            source: dataset.source,
        }
    }
}

/// The name of the experiment is a separate record, which the caller adds.
impl From<RunContent> for v1::Run {
    fn from(content: RunContent) -> Self {
        let run = content.run;
        Self {
            id: run.id,
            experiment: String::new(),
            name: run.name,
            user: run.user,
            status: v1::RunStatus::from(run.status).into(),
            started_at_micros: run.started_at.micros(),
            ended_at_micros: run.ended_at.map(Timestamp::micros),
            deleted_at_micros: run.deleted_at.map(Timestamp::micros),
            params: content.params,
            tags: content.tags,
            metrics: convert_all(content.metrics),
            datasets: convert_all(content.datasets),
            models_read: content.input_models,
            models_written: content
                .output_models
                .into_iter()
                .map(|(model, _)| model)
                .collect(),
        }
    }
}

impl From<FileEntry> for v1::RunFileEntry {
    fn from(entry: FileEntry) -> Self {
        Self {
            path: entry.path,
            bytes: entry.bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_status_round_trips() {
        for status in RunStatus::ALL {
            assert_eq!(run_status(v1::RunStatus::from(status).into()), Ok(Some(status)));
        }
        assert_eq!(run_status(0), Ok(None));
        assert_eq!(
            run_status(9).unwrap_err().to_string(),
            "status is invalid: `9` is not a known status"
        );
    }

    #[test]
    fn points_round_trip_with_nan_and_infinities() {
        for value in [0.5, f64::NAN, f64::NEG_INFINITY] {
            let point = Point {
                metric: "loss".to_owned(),
                value: MetricValue::new(value),
                at: Timestamp::from_micros(5),
                step: -1,
                other: None,
                dataset: None,
            };
            assert_eq!(Point::from(v1::MetricPoint::from(point.clone())), point);
        }
    }
}
