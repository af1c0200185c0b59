//! The request of a coordinator to a worker: a task for some partitions of a dataset.

use covey_ml::training::task::Task;
use covey_state::dataset::DatasetManifest;
use serde::{Deserialize, Serialize};

/// A task and its dataset.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct WorkerTask {
    /// The dataset, which workers fetch by its hash and cache.
    pub(super) dataset: DatasetManifest,
    /// Whether the whole dataset is a single partition, for algorithms that cannot be distributed.
    pub(super) whole: bool,
    /// The computation.
    pub(super) task: Task,
}

impl WorkerTask {
    /// The number of partitions to compute.
    pub(super) fn partitions(&self) -> usize {
        if self.whole {
            1
        } else {
            self.dataset.partitions.len()
        }
    }
}
