//! The time ranges of a run's training set and hold-out set. Pure.
//!
//! Invariant: the training set of the candidate ends where the hold-out set begins, so the candidate has not seen the rows that
//! evaluate it.

use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::jobs::dataset::{DatasetSpec, Spine};
use covey_state::jobs::pipeline::Pipeline;
use covey_state::time_span::format_time_span;

/// The candidate's training set for a run as of `as_of`, with the same specification as the newest version of the pipeline's
/// dataset. `deployment_maturity` is the label maturity that it inherits from a deployment, or 0.
pub(super) fn training(
    pipeline: &Pipeline,
    newest: &DatasetSpec,
    as_of: Timestamp,
    deployment_maturity: i64,
) -> Result<DatasetSpec, Failure> {
    let maturity = deployment_maturity.max(pipeline.label_maturity_micros.unwrap_or(0));
    let end = as_of.plus_micros(-maturity);
    let (first, _) = range(newest)?;
    let from = pipeline
        .lookback_micros
        .map_or(first, |lookback| end.plus_micros(-lookback));
    let cutoff = end.plus_micros(-pipeline.holdout_micros);
    if from >= cutoff {
        let mut reason = format!(
            "{} leaves no data to train on",
            format_time_span(pipeline.holdout_micros)
        );
        if maturity > 0 {
            reason = format!(
                "{reason} before the label maturity of {}",
                format_time_span(maturity)
            );
        }
        return Err(Failure::invalid("holdout_micros", reason));
    }
    Ok(with_range(newest, newest.name.clone(), (from, cutoff)))
}

/// The set on which candidate and champion are compared. It follows the training set, and belongs to a separate dataset.
pub(super) fn holdout(pipeline: &Pipeline, training: &DatasetSpec) -> Result<DatasetSpec, Failure> {
    let (_, cutoff) = range(training)?;
    let period = (cutoff, cutoff.plus_micros(pipeline.holdout_micros));
    Ok(DatasetSpec {
        // The gate's metrics and their confidence bounds need all rows.
        sampling: None,
        ..with_range(training, pipeline.holdout_dataset(), period)
    })
}

/// An earlier holdout set with another end.
pub(super) fn ending_at(holdout: &DatasetSpec, until: Timestamp) -> Result<DatasetSpec, Failure> {
    let (from, _) = range(holdout)?;
    Ok(with_range(holdout, holdout.name.clone(), (from, until)))
}

/// The declared time range of a dataset, without its end.
pub(super) fn range(spec: &DatasetSpec) -> Result<(Timestamp, Timestamp), Failure> {
    match &spec.spine {
        Spine::View { from, until, .. } | Spine::Served { from, until, .. } => Ok((*from, *until)),
        Spine::Grid(grid) => Ok((grid.from, grid.until)),
        Spine::File { .. } => {
            let reason = format!(
                "`{}` was built from a file; a pipeline needs one that is built from a view or from a deployment's prediction log",
                spec.name
            );
            Err(Failure::invalid("dataset", reason))
        }
    }
}

fn with_range(spec: &DatasetSpec, name: String, range: (Timestamp, Timestamp)) -> DatasetSpec {
    let mut spec = DatasetSpec { name, ..spec.clone() };
    if let Spine::View { from, until, .. } | Spine::Served { from, until, .. } = &mut spec.spine {
        (*from, *until) = range;
    } else if let Spine::Grid(grid) = &mut spec.spine {
        grid.set_range(range);
    }
    spec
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
            sampling: None,
            name: "flights".to_owned(),
            service: "delay".to_owned(),
            spine,
            label: Some("late".to_owned()),
            keep_ties: false,
            recompute: false,
            at_arrival: false,
            filter: None,
            keep: Vec::new(),
        }
    }

    /// The ranges of the training and holdout sets of a run as of 1,000.
    fn ranges(
        lookback_micros: Option<i64>,
        maturity: Option<i64>,
        inherited: i64,
    ) -> Option<[(i64, i64); 2]> {
        let pipeline = Pipeline {
            lookback_micros,
            label_maturity_micros: maturity,
            predict: None,
            paused: false,
            skip_faults: false,
            owner: None,
            ..pipeline("auc", 0.0)
        };
        let first = training(
            &pipeline,
            &newest(7, 400),
            Timestamp::from_micros(1_000),
            inherited,
        )
        .ok()?;
        let second = holdout(&pipeline, &first).unwrap();
        assert_eq!(
            (first.name.as_str(), second.name.as_str()),
            ("flights", "flights-holdout")
        );
        let ranges = [first, second].map(|spec| range(&spec).unwrap());
        Some(ranges.map(|(from, until)| (from.micros(), until.micros())))
    }

    #[test]
    fn training_and_holdout_sets_are_adjacent() {
        assert_eq!(ranges(None, None, 0), Some([(7, 900), (900, 1_000)]));
        assert_eq!(ranges(Some(500), None, 0), Some([(500, 900), (900, 1_000)]));
    }

    #[test]
    fn only_the_training_set_is_sampled() {
        let pipeline = pipeline("auc", 0.0);
        let mut sampled = newest(7, 400);
        sampled.sampling = Some(covey_state::jobs::dataset::NegativeSampling::new(0.1, 0).unwrap());
        let first = training(&pipeline, &sampled, Timestamp::from_micros(1_000), 0).unwrap();
        assert_eq!(first.sampling, sampled.sampling);
        assert_eq!(holdout(&pipeline, &first).unwrap().sampling, None);
    }

    #[test]
    fn the_longer_label_maturity_moves_both_sets_back() {
        for (maturity, inherited) in [(Some(200), 0), (None, 200), (Some(50), 200), (Some(200), 50)] {
            assert_eq!(
                ranges(Some(500), maturity, inherited),
                Some([(300, 700), (700, 800)])
            );
        }
    }

    #[test]
    fn holdout_that_leaves_no_training_data_is_rejected() {
        assert_eq!(ranges(Some(100), None, 0), None);
        assert_eq!(ranges(None, Some(900), 0), None);
    }
}
