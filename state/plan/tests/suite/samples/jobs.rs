//! Shared job fixtures: a training job and a batch prediction.

use std::collections::BTreeMap;

use covey_state::Command;
use covey_state::jobs::job::{BatchPrediction, JobSpec, RowTime};

use super::artifact;

pub(crate) fn job() -> JobSpec {
    JobSpec {
        dataset: "fraud-set".to_owned(),
        dataset_version: 1,
        algorithm: "logistic_regression".to_owned(),
        parameters: BTreeMap::from([("l2".to_owned(), 0.5)]),
        seed: 1,
        exclude: Vec::new(),
        model: "fraud".to_owned(),
        alias: None,
        batch: None,
        text_parameters: BTreeMap::new(),
        search: None,
        run: None,
        build: None,
    }
}

/// Five rows of a file, in chunks of two.
pub(crate) fn batch_job() -> JobSpec {
    JobSpec {
        dataset: String::new(),
        dataset_version: 0,
        algorithm: String::new(),
        parameters: BTreeMap::new(),
        seed: 0,
        batch: Some(BatchPrediction {
            deployment: "fraud-live".to_owned(),
            version: 1,
            file: vec![artifact("payments.parquet")],
            rows: 5,
            partition_rows: 2,
            pinned_deployment: None,
            sources: Vec::new(),
            input: None,
            replay: None,
            service: None,
            raw: false,
            as_of: Some(RowTime::Column("paid_at".to_owned())),
        }),
        ..job()
    }
}

pub(crate) fn submit_job() -> Command {
    Command::SubmitJob {
        id: "job-1".to_owned(),
        spec: job(),
    }
}
