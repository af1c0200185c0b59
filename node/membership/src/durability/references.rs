//! The files that records reference, and the names of their owners.

use covey_runtime::artifacts::BatchCheckpoint;
use covey_runtime::error::Failure;
use covey_state::governance::erasure::files;
use covey_state::registry::Artifact;
use covey_state::{ClusterFeature, ClusterVersion, Key, Record};

/// The first key of each kind of record that references files.
pub(super) fn scan_starts(version: ClusterVersion) -> Vec<Key> {
    let mut starts = files::scan_start_keys();
    // Release 0.1 has no runs, and its nodes reject a scan for them.
    starts.retain(|start| version.supports(ClusterFeature::Tracking) || !matches!(start, Key::RunFile(..)));
    starts
}

/// The files that a record needs, including the finished partitions of a running batch prediction.
pub(super) fn files_of(record: &Record) -> Result<Vec<Artifact>, Failure> {
    let mut needed: Vec<Artifact> = files::referenced_by(record).into_iter().cloned().collect();
    if let Record::Job(job) = record
        && !job.state.is_final()
    {
        needed.extend(BatchCheckpoint::partition_files(job)?);
    }
    Ok(needed)
}

/// Names the object stored under `key`, such as `model fraud@1`.
pub fn owner(key: &Key) -> String {
    match key {
        Key::ModelVersion(model, version) => format!("model {model}@{version}"),
        Key::Dataset(dataset, version) => format!("dataset {dataset}@{version}"),
        Key::Job(job) => format!("job {job}"),
        Key::RunFile(run, _) => format!("run {run}"),
        other => format!("record {other:?}"),
    }
}
