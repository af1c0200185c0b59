//! The time ranges of a run's training set and hold-out set. Pure.
//!
//! Invariant: the training set of the candidate ends where the hold-out set begins, so the candidate has not seen the rows that
//! evaluate it.

use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::dataset::{DatasetSpec, Spine};
use covey_state::pipeline::Pipeline;

/// The datasets of a run.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct RunDatasets {
    /// The candidate's training set, which is a new version of the pipeline's dataset.
    pub(super) training: DatasetSpec,
    /// The set on which candidate and champion are compared; it belongs to a separate dataset.
    pub(super) holdout: DatasetSpec,
}

/// The datasets of a run as of `as_of`, with the same specification as the newest version of the pipeline's dataset.
pub(super) fn split(
    pipeline: &Pipeline,
    newest: &DatasetSpec,
    as_of: Timestamp,
) -> Result<RunDatasets, Failure> {
    let from = match &newest.spine {
        Spine::View { from, .. } | Spine::Served { from, .. } => *from,
        Spine::File { .. } => {
            let reason = format!(
                "`{}` was built from a file; a pipeline needs one that is built from a view or from a deployment's prediction log",
                newest.name
            );
            return Err(Failure::invalid("dataset", reason));
        }
    };
    let cutoff = as_of.plus_micros(-pipeline.holdout_micros);
    let from = pipeline
        .lookback_micros
        .map_or(from, |lookback| as_of.plus_micros(-lookback));
    if from >= cutoff {
        let reason = format!("{}us leaves no data to train on", pipeline.holdout_micros);
        return Err(Failure::invalid("holdout_micros", reason));
    }
    let set = |name: String, first, end| {
        let mut spec = DatasetSpec {
            name,
            ..newest.clone()
        };
        if let Spine::View { from, until, .. } | Spine::Served { from, until, .. } = &mut spec.spine {
            (*from, *until) = (first, end);
        }
        spec
    };
    Ok(RunDatasets {
        training: set(newest.name.clone(), from, cutoff),
        holdout: set(format!("{}-holdout", newest.name), cutoff, as_of),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipelines::gate::tests::pipeline;

    fn newest(from: i64, until: i64) -> DatasetSpec {
        let at = Timestamp::from_micros;
        let spine = Spine::View {
            view: "departures".to_owned(),
            timestamp: None,
            from: at(from),
            until: at(until),
        };
        DatasetSpec {
            name: "flights".to_owned(),
            service: "delay".to_owned(),
            spine,
            label: Some("late".to_owned()),
            keep_ties: false,
        }
    }

    fn range(spec: &DatasetSpec) -> (i64, i64) {
        match &spec.spine {
            Spine::View { from, until, .. } | Spine::Served { from, until, .. } => {
                (from.micros(), until.micros())
            }
            Spine::File { .. } => panic!("pipelines do not use file spines"),
        }
    }

    #[test]
    fn training_and_holdout_sets_are_adjacent() {
        let sets_of = |lookback_micros| {
            let pipeline = Pipeline {
                lookback_micros,
                ..pipeline("auc", 0.0)
            };
            split(&pipeline, &newest(7, 400), Timestamp::from_micros(1_000)).unwrap()
        };
        let everything = sets_of(None);
        assert_eq!(
            (range(&everything.training), range(&everything.holdout)),
            ((7, 900), (900, 1_000))
        );
        assert_eq!(range(&sets_of(Some(500)).training), (500, 900));
        assert_eq!(
            (
                everything.training.name.as_str(),
                everything.holdout.name.as_str()
            ),
            ("flights", "flights-holdout")
        );
    }

    #[test]
    fn holdout_that_leaves_no_training_data_is_rejected() {
        let pipeline = Pipeline {
            lookback_micros: Some(100),
            ..pipeline("auc", 0.0)
        };
        assert!(split(&pipeline, &newest(0, 400), Timestamp::from_micros(1_000)).is_err());
    }
}
