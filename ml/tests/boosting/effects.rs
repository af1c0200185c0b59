//! Regularization, class weights and growth policies match their formulas.

use covey_ml::{ColumnValues, Frame, Model};

use super::peers::{model, rows};

/// One tree without shrinkage.
const ONE_TREE: [(&str, f64); 2] = [("n_estimators", 1.0), ("learning_rate", 1.0)];
const REGRESSION: (&str, &str) = ("objective", "regression");

/// The label and the prediction of every row.
fn answered(model: &Model, parts: &[Frame]) -> Vec<(f64, f64)> {
    let of_part = |part: &Frame| {
        let label = part.columns().iter().find(|column| column.name == "label");
        let ColumnValues::Float(labels) = label.unwrap().values.clone() else {
            panic!("labels are numbers");
        };
        labels.into_iter().zip(model.predict(part).unwrap())
    };
    parts.iter().flat_map(of_part).collect()
}

fn mean(values: impl ExactSizeIterator<Item = f64>) -> f64 {
    let count = values.len() as f64;
    values.sum::<f64>() / count
}

#[test]
fn a_leaf_is_the_sum_of_its_residuals_shrunk_by_l1_and_divided_by_its_rows_and_l2() {
    let (parts, _) = rows(|[a, ..]| a);
    for (l1, l2) in [(0.0, 0.0), (200.0, 0.0), (0.0, 1_000.0), (200.0, 1_000.0)] {
        let penalties = [("num_leaves", 2.0), ("reg_alpha", l1), ("reg_lambda", l2)];
        let stump = model(&parts, &[REGRESSION], &[&ONE_TREE[..], &penalties].concat());
        let rows = answered(&stump, &parts);
        let start = mean(rows.iter().map(|(label, _)| *label));
        let upper: Vec<_> = rows.iter().filter(|(_, answer)| *answer > start).collect();
        let residuals: f64 = upper.iter().map(|(label, _)| label - start).sum();
        let expected = start + (residuals - l1) / (upper.len() as f64 + l2);
        assert!(
            (upper[0].1 - expected).abs() < 1e-4,
            "{l1}, {l2}: {} for {expected}",
            upper[0].1
        );
    }
}

#[test]
fn balanced_classes_are_equally_probable_where_nothing_else_is_known() {
    let (parts, _) = rows(|[.., luck]| f64::from(u8::from(luck < 0.1)));
    for (words, expected) in [(&[][..], 0.1), (&[("class_weight", "balanced")], 0.5)] {
        let rows = answered(
            &model(&parts, words, &[("n_estimators", 1.0), ("learning_rate", 0.01)]),
            &parts,
        );
        let found = mean(rows.iter().map(|(_, answer)| *answer));
        assert!((found - expected).abs() < 0.02, "{words:?}: {found}");
    }
}

#[test]
fn leaves_go_where_they_gain_most_unless_the_tree_grows_level_by_level() {
    let (parts, _) = rows(|[a, b, ..]| if a < 0.5 { b } else { 100.0 + 20.0 * b });
    let [by_gain, by_level] = ["lossguide", "depthwise"].map(|policy| {
        let settings = [&ONE_TREE[..], &[("num_leaves", 8.0), ("reg_lambda", 0.0)]].concat();
        let rows = answered(
            &model(&parts, &[REGRESSION, ("grow_policy", policy)], &settings),
            &parts,
        );
        mean(
            rows.iter()
                .map(|(label, answer)| (label - answer) * (label - answer)),
        )
    });
    let settings = [
        &ONE_TREE[..],
        &[("num_leaves", 8.0), ("max_depth", 3.0), ("reg_lambda", 0.0)],
    ]
    .concat();
    let full = answered(&model(&parts, &[REGRESSION], &settings), &parts);
    assert_eq!(
        by_level,
        mean(
            full.iter()
                .map(|(label, answer)| (label - answer) * (label - answer))
        )
    );
    assert!(by_gain < by_level, "{by_gain} and {by_level}");
}
