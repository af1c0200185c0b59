//! Regularization, class weights and growth policies match their formulas.

use covey_ml::{ColumnValues, Frame, Model};

use super::peers::{model, rows};

/// One tree without shrinkage.
const ONE_TREE: [(&str, f64); 2] = [("n_estimators", 1.0), ("learning_rate", 1.0)];
const REGRESSION: (&str, &str) = ("objective", "regression");

/// The label and the prediction of every row.
fn labels_and_predictions(model: &Model, parts: &[Frame]) -> Vec<(f64, f64)> {
    let predict_part = |part: &Frame| {
        let label = part.columns().iter().find(|column| column.name == "label");
        let ColumnValues::Float(labels) = label.unwrap().values.clone() else {
            panic!("labels are numbers");
        };
        labels.into_iter().zip(model.predict(part).unwrap())
    };
    parts.iter().flat_map(predict_part).collect()
}

fn mean(values: impl ExactSizeIterator<Item = f64>) -> f64 {
    let count = values.len() as f64;
    values.sum::<f64>() / count
}

#[test]
fn leaf_values_follow_the_l1_and_l2_formula() {
    let (parts, _) = rows(|[a, ..]| a);
    for (l1, l2) in [(0.0, 0.0), (200.0, 0.0), (0.0, 1_000.0), (200.0, 1_000.0)] {
        let penalties = [("num_leaves", 2.0), ("reg_alpha", l1), ("reg_lambda", l2)];
        let stump = model(&parts, &[REGRESSION], &[&ONE_TREE[..], &penalties].concat());
        let rows = labels_and_predictions(&stump, &parts);
        let start = mean(rows.iter().map(|(label, _)| *label));
        let upper: Vec<_> = rows
            .iter()
            .filter(|(_, prediction)| *prediction > start)
            .collect();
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
fn balanced_weights_give_a_uniform_prior() {
    let (parts, _) = rows(|[.., noise]| f64::from(u8::from(noise < 0.1)));
    for (options, expected) in [(&[][..], 0.1), (&[("class_weight", "balanced")], 0.5)] {
        let rows = labels_and_predictions(
            &model(&parts, options, &[("n_estimators", 1.0), ("learning_rate", 0.01)]),
            &parts,
        );
        let actual = mean(rows.iter().map(|(_, prediction)| *prediction));
        assert!((actual - expected).abs() < 0.02, "{options:?}: {actual}");
    }
}

#[test]
fn leaf_wise_growth_fits_better_than_depth_wise() {
    let (parts, _) = rows(|[a, b, ..]| if a < 0.5 { b } else { 100.0 + 20.0 * b });
    let [by_gain, by_level] = ["lossguide", "depthwise"].map(|policy| {
        let settings = [&ONE_TREE[..], &[("num_leaves", 8.0), ("reg_lambda", 0.0)]].concat();
        let rows = labels_and_predictions(
            &model(&parts, &[REGRESSION, ("grow_policy", policy)], &settings),
            &parts,
        );
        mean(
            rows.iter()
                .map(|(label, prediction)| (label - prediction) * (label - prediction)),
        )
    });
    let settings = [
        &ONE_TREE[..],
        &[("num_leaves", 8.0), ("max_depth", 3.0), ("reg_lambda", 0.0)],
    ]
    .concat();
    let full = labels_and_predictions(&model(&parts, &[REGRESSION], &settings), &parts);
    assert_eq!(
        by_level,
        mean(
            full.iter()
                .map(|(label, prediction)| (label - prediction) * (label - prediction))
        )
    );
    assert!(by_gain < by_level, "{by_gain} and {by_level}");
}
