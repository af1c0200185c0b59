//! Identifies the latest rows of a training set: the test rows, and before them the validation rows.
//!
//! Invariant: the training set is not modified, and one that is sorted by time trains the same model either way.

use covey_ml::training::holdout::TestSplit;
use covey_ml::{Trainer, TrainingSpec};
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::jobs::dataset::{DatasetManifest, Spine};
use covey_state::jobs::job::JobSpec;

use crate::jobs::options::Options;
use crate::quality::evaluate;

/// How long after its timestamp a row's label can become known, in microseconds. Only a grid declares this.
pub(crate) fn label_gap(dataset: &DatasetManifest) -> Option<f64> {
    match &dataset.spec.spine {
        Spine::Grid(grid) => Some(grid.reach_micros() as f64),
        Spine::View { .. } | Spine::File { .. } | Spine::Served { .. } => None,
    }
}

/// Configures a new trainer with the timestamps of its rows.
pub(crate) async fn with_time_split(
    context: &Context,
    job: &JobSpec,
    dataset: &DatasetManifest,
    trainer: Trainer,
) -> Result<Trainer, Failure> {
    // A view spine is sorted by time and has no gap.
    let is_in_order = matches!(dataset.spec.spine, Spine::View { .. });
    let fraction = Options::of(job)?.holdout_fraction;
    if fraction.is_none() && (is_in_order || trainer.spec().algorithm.held_out_share().is_none()) {
        return Ok(trainer);
    }
    let column = dataset.spec.time_column().to_owned();
    let times = evaluate::column(context, dataset, &column).await?;
    let gap = label_gap(dataset);
    let sizes = dataset.partitions.clone();
    let configured = move || -> covey_ml::Result<Trainer> {
        let spec = trainer.spec().clone();
        let split =
            fraction.map(|fraction| TestSplit::new(fraction, column.as_str(), times.as_slice(), &sizes));
        let split = match (split.transpose()?, gap) {
            (Some(split), Some(gap)) => Some(split.with_gap(gap, &times, &sizes)?),
            (split, _) => split,
        };
        let algorithm = spec.algorithm.with_test_split(split);
        let times = algorithm.training_times(times);
        let algorithm = match gap {
            Some(gap) => algorithm.with_validation_gap(gap, &column, &times)?,
            None => algorithm.with_timestamps(&column, &times),
        };
        Trainer::new(TrainingSpec { algorithm, ..spec }, trainer.partitions())
    };
    let configured = context.compute.run(configured).await;
    configured.map_err(|error| Failure::invalid("job", error.to_string()))
}
