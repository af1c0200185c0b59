//! The request of a coordinator to a worker: a task for some partitions of a dataset.

use std::time::Duration;

use covey_ml::training::task::Task;
use covey_state::jobs::dataset::DatasetManifest;
use serde::{Deserialize, Serialize};

/// The time for a worker's response, besides that for reading its rows.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// The lowest rate at which a worker is expected to fetch and process values.
const VALUES_PER_SECOND_MIN: u64 = 1_000_000;
/// The maximum number of partitions in one request.
const REQUEST_PARTITIONS_MAX: usize = 64;
/// The maximum number of column summaries in one response, so that it fits in a message.
const RESPONSE_SUMMARIES_MAX: usize = 2_048;

/// A task and its dataset.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct WorkerTask {
    /// The dataset, which workers fetch by its hash and cache.
    pub(crate) dataset: DatasetManifest,
    /// Whether the whole dataset is a single partition, for algorithms that cannot be distributed.
    pub(crate) whole: bool,
    /// The computation.
    pub(crate) task: Task,
}

impl WorkerTask {
    /// The time after which a worker that has not processed these partitions is replaced.
    pub(crate) fn timeout(&self, partitions: &[usize]) -> Duration {
        let rows = partitions
            .iter()
            .filter_map(|number| self.dataset.partitions.get(*number));
        // A vector is one column, but many inputs.
        let columns = self.dataset.columns.len().max(self.task.spec().features.len());
        let values = rows.sum::<u64>().saturating_mul(columns as u64);
        RESPONSE_TIMEOUT + Duration::from_secs(values / VALUES_PER_SECOND_MIN)
    }

    /// The number of partitions that one request to another node may list.
    pub(crate) fn request_partitions(&self) -> usize {
        match &self.task {
            Task::Preprocess { spec } => {
                (RESPONSE_SUMMARIES_MAX / spec.features.len().max(1)).clamp(1, REQUEST_PARTITIONS_MAX)
            }
            _ => REQUEST_PARTITIONS_MAX,
        }
    }

    /// The number of partitions to compute.
    pub(crate) fn partitions(&self) -> usize {
        if self.whole { 1 } else { self.dataset.partitions.len() }
    }
}
