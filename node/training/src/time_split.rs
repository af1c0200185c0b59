//! Identifies the latest rows for a trainer's hold-out split when the training set may be unsorted.
//!
//! Invariant: the training set is not modified, and one that is sorted by time trains the same model either way.

use covey_ml::{Trainer, TrainingSpec};
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::dataset::{DatasetManifest, Spine};

use super::evaluate;

/// Configures a new trainer with the timestamps of its rows.
pub(super) async fn with_time_split(
    context: &Context,
    dataset: &DatasetManifest,
    trainer: Trainer,
) -> Result<Trainer, Failure> {
    let is_sorted = match dataset.spec.spine {
        Spine::View { .. } => true,
        Spine::File { .. } | Spine::Served { .. } => false,
    };
    if is_sorted || trainer.spec().algorithm.held_out_share().is_none() {
        return Ok(trainer);
    }
    let column = evaluate::time_column(&dataset.spec).to_owned();
    let times = evaluate::column(context, dataset, &column).await?;
    let configured = move || {
        let spec = trainer.spec().clone();
        let algorithm = spec.algorithm.with_timestamps(&column, &times);
        Trainer::new(TrainingSpec { algorithm, ..spec }, trainer.partitions())
    };
    let configured = context.compute.run(configured).await;
    configured.map_err(|error| Failure::invalid("job", error.to_string()))
}
