//! Combines the predictions of several models. Pure.

use std::collections::BTreeMap;

use covey_registry::scorer::{ModelScores, argmax};
use covey_state::Value;
use covey_state::serving::ensemble::{Case, Member};

/// Assigns rows to models by a feature's value. A model is numbered by its first case, from 1; the deployment's `primary` model is 0.
pub(super) fn assign_rows(values: &[Value], cases: &[Case], primary: &Member) -> BTreeMap<usize, Vec<usize>> {
    let first = |case: &Case| {
        let same_member = |first: &Case| first.member == case.member;
        cases.iter().position(same_member).map_or(0, |first| first + 1)
    };
    let models = cases
        .iter()
        .map(|case| if case.member == *primary { 0 } else { first(case) });
    let models: Vec<usize> = models.collect();
    let mut assigned: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (row, value) in values.iter().enumerate() {
        let case = cases.iter().position(|case| case.matches(value));
        assigned
            .entry(case.map_or(0, |case| models[case]))
            .or_default()
            .push(row);
    }
    assigned
}

/// Merges per-model scores into all `rows` rows. A multi-output model has `width` outputs per row.
pub(crate) fn gather_scores<'a>(
    rows: usize,
    width: usize,
    results: impl Iterator<Item = (&'a [usize], &'a ModelScores)>,
) -> ModelScores {
    let mut outputs = ModelScores::nan(rows, width);
    results.for_each(|(indexes, scores)| outputs.put(indexes, scores, width));
    outputs
}

/// The weighted mean of several models' scores for the same rows. With more than two classes, the prediction is the index of the
/// class with the highest mean probability.
pub(super) fn mean(parts: &[(f64, &ModelScores)], width: usize, classes: bool) -> ModelScores {
    let total: f64 = parts.iter().map(|(weight, _)| weight).sum();
    let mean = |numbers: fn(&ModelScores) -> &Vec<f64>| {
        let count = parts.first().map_or(0, |(_, scores)| numbers(scores).len());
        let at = |index: usize| {
            let weighted = parts
                .iter()
                .map(|(weight, scores)| weight * numbers(scores)[index]);
            weighted.sum::<f64>() / total
        };
        (0..count).map(at).collect::<Vec<f64>>()
    };
    let outputs = mean(|scores| &scores.outputs);
    let predictions = if classes && width > 2 {
        outputs.chunks_exact(width).map(argmax).collect()
    } else {
        mean(|scores| &scores.predictions)
    };
    ModelScores {
        predictions,
        outputs,
        columns: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use covey_state::serving::deployment::Target;

    use super::*;

    fn make_scores(predictions: &[f64], outputs: &[f64]) -> ModelScores {
        ModelScores {
            predictions: predictions.to_vec(),
            outputs: outputs.to_vec(),
            columns: Vec::new(),
        }
    }

    fn member(version: u64) -> Member {
        Member {
            model: "m".to_owned(),
            target: Target::Version(version),
        }
    }

    #[test]
    fn rows_are_routed_by_value_and_default_to_the_primary_model() {
        let case = |value, version| Case {
            value: Value::Int64(value),
            member: member(version),
        };
        let cases = [case(3, 2), case(4, 3)];
        let values = [
            Value::Float64(4.0),
            Value::Null,
            Value::Int64(3),
            Value::Float64(3.5),
            Value::Int64(4),
        ];
        let assigned = assign_rows(&values, &cases, &member(1));
        assert_eq!(assigned, [(0, vec![1, 3]), (1, vec![2]), (2, vec![0, 4])].into());
        let assigned = assign_rows(&values, &cases, &member(3));
        assert_eq!(
            assigned,
            [(0, vec![0, 1, 3, 4]), (1, vec![2])].into(),
            "the primary model is called once"
        );
        let assigned = assign_rows(&values, &[case(3, 2), case(4, 2)], &member(1));
        assert_eq!(
            assigned,
            [(0, vec![1, 3]), (1, vec![0, 2, 4])].into(),
            "so is one with two cases"
        );
    }

    #[test]
    fn scores_are_mapped_back_to_their_rows() {
        let one = make_scores(&[0.1, 0.2], &[1.0, 2.0, 3.0, 4.0]);
        let two = make_scores(&[0.3], &[5.0, 6.0]);
        let outputs = gather_scores(3, 2, [(&[2, 0][..], &one), (&[1][..], &two)].into_iter());
        assert_eq!(
            outputs,
            make_scores(&[0.2, 0.3, 0.1], &[3.0, 4.0, 5.0, 6.0, 1.0, 2.0])
        );
    }

    #[test]
    fn a_mean_is_weighted_and_its_class_is_the_most_probable_one() {
        let one = make_scores(&[0.2], &[]);
        let two = make_scores(&[0.8], &[]);
        let mixed = mean(&[(3.0, &one), (1.0, &two)], 0, false);
        assert!((mixed.predictions[0] - 0.35).abs() < 1e-12, "{mixed:?}");
        let one = make_scores(&[0.0], &[0.5, 0.4, 0.1]);
        let two = make_scores(&[2.0], &[0.1, 0.4, 0.5]);
        let mixed = mean(&[(1.0, &one), (1.0, &two)], 3, true);
        assert_eq!(
            mixed.predictions,
            [1.0],
            "neither model predicts this class alone"
        );
        let missing = make_scores(&[f64::NAN], &[f64::NAN; 3]);
        let mixed = mean(&[(1.0, &one), (1.0, &missing)], 3, true);
        assert!(mixed.predictions[0].is_nan(), "NaN yields no class");
    }
}
