//! Combines the predictions of several models. Pure.

use std::collections::BTreeMap;

use covey_registry::scorer::{Answers, greatest};
use covey_state::Value;
use covey_state::ensemble::{Case, Member};

/// Assigns rows to models by a feature's value. A model is numbered by its first case, from 1; the deployment's `own` model is 0.
pub(super) fn deal(values: &[Value], cases: &[Case], own: &Member) -> BTreeMap<usize, Vec<usize>> {
    let first = |case: &Case| {
        let alike = |first: &Case| first.member == case.member;
        cases.iter().position(alike).map_or(0, |first| first + 1)
    };
    let models = cases.iter().map(|case| match case.member == *own {
        true => 0,
        false => first(case),
    });
    let models: Vec<usize> = models.collect();
    let mut dealt: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (row, value) in values.iter().enumerate() {
        let case = cases.iter().position(|case| case.answers(value));
        dealt
            .entry(case.map_or(0, |case| models[case]))
            .or_default()
            .push(row);
    }
    dealt
}

/// Merges per-model scores into all `rows` rows. A multi-output model has `width` outputs per row.
pub(crate) fn gather<'a>(
    (rows, width): (usize, usize),
    parts: impl Iterator<Item = (&'a [usize], &'a Answers)>,
) -> Answers {
    let mut all = Answers::nothing(rows, width);
    parts.for_each(|(places, answers)| all.put(places, answers, width));
    all
}

/// The weighted mean of several models' scores for the same rows. With more than two classes, the prediction is the index of the
/// class with the highest mean probability.
pub(super) fn mean(parts: &[(f64, &Answers)], (width, classes): (usize, bool)) -> Answers {
    let total: f64 = parts.iter().map(|(weight, _)| weight).sum();
    let mean = |numbers: fn(&Answers) -> &Vec<f64>| {
        let count = parts.first().map_or(0, |(_, answers)| numbers(answers).len());
        let at = |place: usize| {
            let weighted = parts
                .iter()
                .map(|(weight, answers)| weight * numbers(answers)[place]);
            weighted.sum::<f64>() / total
        };
        (0..count).map(at).collect::<Vec<f64>>()
    };
    let all = mean(|answers| &answers.all);
    let predictions = match classes && width > 2 {
        true => all.chunks_exact(width).map(greatest).collect(),
        false => mean(|answers| &answers.predictions),
    };
    Answers { predictions, all }
}

#[cfg(test)]
mod tests {
    use covey_state::deployment::Target;

    use super::*;

    fn answers(predictions: &[f64], all: &[f64]) -> Answers {
        Answers {
            predictions: predictions.to_vec(),
            all: all.to_vec(),
        }
    }

    fn member(version: u64) -> Member {
        Member {
            model: "m".to_owned(),
            target: Target::Version(version),
        }
    }

    #[test]
    fn rows_go_to_the_model_of_their_value_and_the_others_to_the_own_one() {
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
        let dealt = deal(&values, &cases, &member(1));
        assert_eq!(dealt, [(0, vec![1, 3]), (1, vec![2]), (2, vec![0, 4])].into());
        let dealt = deal(&values, &cases, &member(3));
        assert_eq!(
            dealt,
            [(0, vec![0, 1, 3, 4]), (1, vec![2])].into(),
            "the primary model is called once"
        );
        let dealt = deal(&values, &[case(3, 2), case(4, 2)], &member(1));
        assert_eq!(
            dealt,
            [(0, vec![1, 3]), (1, vec![0, 2, 4])].into(),
            "so is one with two cases"
        );
    }

    #[test]
    fn answers_go_back_to_their_rows() {
        let (one, two) = (
            answers(&[0.1, 0.2], &[1.0, 2.0, 3.0, 4.0]),
            answers(&[0.3], &[5.0, 6.0]),
        );
        let all = gather((3, 2), [(&[2, 0][..], &one), (&[1][..], &two)].into_iter());
        assert_eq!(all, answers(&[0.2, 0.3, 0.1], &[3.0, 4.0, 5.0, 6.0, 1.0, 2.0]));
    }

    #[test]
    fn a_mean_is_weighted_and_its_class_is_the_most_probable_one() {
        let (one, two) = (answers(&[0.2], &[]), answers(&[0.8], &[]));
        let mixed = mean(&[(3.0, &one), (1.0, &two)], (0, false));
        assert!((mixed.predictions[0] - 0.35).abs() < 1e-12, "{mixed:?}");
        let (one, two) = (
            answers(&[0.0], &[0.5, 0.4, 0.1]),
            answers(&[2.0], &[0.1, 0.4, 0.5]),
        );
        let mixed = mean(&[(1.0, &one), (1.0, &two)], (3, true));
        assert_eq!(mixed.predictions, [1.0], "neither model predicts this class alone");
        let nothing = answers(&[f64::NAN], &[f64::NAN; 3]);
        let mixed = mean(&[(1.0, &one), (1.0, &nothing)], (3, true));
        assert!(mixed.predictions[0].is_nan(), "NaN yields no class");
    }
}
