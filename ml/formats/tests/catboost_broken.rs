//! Corrupt and malicious CatBoost files are rejected with clear errors, in bounded time and memory.

use covey_formats::ImportedModel;
use covey_ml::{Column, Frame};
use proptest::prelude::*;

use crate::harness::budget::import_error;

/// A model of two inputs, a number and a category, with one tree of two levels.
const GOOD: &str = r#"{
"features_info": {
  "float_features": [{"feature_index": 0, "flat_feature_index": 0, "borders": [0.5, 1.5]}],
  "categorical_features": [{"feature_index": 0, "flat_feature_index": 1}],
  "ctrs": [{"identifier": "table", "elements": [{"combination_element": "cat_feature_value", "cat_feature_index": 0}],
    "ctr_type": "Borders", "borders": [0.25], "prior_numerator": 0, "prior_denomerator": 1, "shift": 0, "scale": 1,
    "target_border_idx": 0}]
},
"ctr_data": {"table": {"hash_map": ["77", 3, 4, "78", 5, 6], "hash_stride": 3}},
"oblivious_trees": [{"leaf_values": [1, 2, 3, 4], "splits": [{"split_index": 1}, {"split_index": 2}]}],
"scale_and_bias": [1, [0]]
}"#;

/// The error for the valid model with one substring replaced.
fn error_with(old: &str, new: &str) -> String {
    assert!(GOOD.contains(old), "{old}");
    import_error(GOOD.replacen(old, new, 1))
}

#[test]
fn valid_model_is_read() {
    let model = ImportedModel::read(GOOD.as_bytes()).unwrap();
    let columns = vec![
        Column::float("x", vec![1.5, 1.6]),
        Column::text("c", vec![Some("a".to_owned()), Some("b".to_owned())]),
    ];
    let predictions = model.predict(&Frame::new(columns).unwrap()).unwrap();
    assert_eq!(predictions.values, [1.0, 2.0]);
}

#[test]
fn a_file_of_an_old_version_is_read() {
    let old = GOOD.replacen("[1, [0]]", "[0.5, 2]", 1);
    let model = ImportedModel::read(old.as_bytes()).unwrap();
    let columns = vec![Column::float("x", vec![1.6]), Column::float("c", vec![7.0])];
    let predictions = model.predict(&Frame::new(columns).unwrap()).unwrap();
    assert_eq!(predictions.values, [3.0]);
    // The classes were in quotes.
    let classes =
        r#""multiclass_params": "{\"class_to_label\": [0, 1], \"class_names\": [\"no\", \"yes\"]}""#;
    let model = ImportedModel::read(GOOD.replacen('{', &with_model_info(classes), 1).as_bytes()).unwrap();
    assert_eq!(model.outputs, ["yes"]);
}

#[test]
fn file_truncated_anywhere_is_rejected() {
    for end in 20..GOOD.len() - 1 {
        import_error(&GOOD[..end]);
    }
    assert_eq!(
        import_error(&GOOD[..GOOD.len() - 1]),
        "line 12, column 0 of the catboost model: EOF while parsing an object"
    );
}

#[test]
fn out_of_range_indices_are_rejected() {
    let cases = [
        (
            "\"split_index\": 2",
            "\"split_index\": 3",
            "tree 0 of the catboost model: it uses split 3",
        ),
        (
            "\"split_index\": 1",
            "\"border\": 0.5, \"split_index\": 1",
            "split 1, which the features define differently",
        ),
        (
            "\"split_index\": 2",
            "\"split_index\": -1",
            "invalid value: integer `-1`, expected u32",
        ),
        (
            "\"cat_feature_index\": 0",
            "\"cat_feature_index\": 1",
            "ctr 0 of the catboost model",
        ),
        (
            "\"flat_feature_index\": 1",
            "\"flat_feature_index\": 0",
            "input 0 of the catboost model",
        ),
        (
            "\"flat_feature_index\": 1",
            "\"flat_feature_index\": 4000000000",
            "4000000001 inputs",
        ),
        (
            "\"target_border_idx\": 0",
            "\"target_border_idx\": 1",
            "ctr 0 of the catboost model",
        ),
        (
            "\"identifier\": \"table\"",
            "\"identifier\": \"chair\"",
            "ctr_data has no table",
        ),
    ];
    for (old, new, expected) in cases {
        let error = error_with(old, new);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn mismatched_counts_are_rejected() {
    let thirty = ["{\"split_index\": 1}"; 30].join(",");
    let many = format!("\"splits\": [{thirty}, {{\"split_index\": 1}}");
    let cases = [
        ("[1, 2, 3, 4]", "[1, 2, 3]"),
        ("[1, 2, 3, 4]", "[]"),
        ("\"splits\": [{\"split_index\": 1}", many.as_str()),
        ("[1, [0]]", "[1, [1, 2, 3]]"),
        ("\"78\", 5, 6", "\"78\", 5"),
        ("[\"77\"", "[1, \"77\""),
    ];
    for (old, new) in cases {
        error_with(old, new);
    }
    let classes = r#""class_params": {"classes_count": 4000000000, "class_to_label": [0, 1]}"#;
    assert_eq!(
        error_with("{", &with_model_info(classes)),
        "the model has 4000000000 outputs per row; at most 65536 are served"
    );
}

#[test]
fn unsorted_or_non_finite_borders_are_rejected() {
    for borders in [
        "[NaN, 1.5]",
        "[null, 1.5]",
        "[1e39, 1.5]",
        "[1e999]",
        "[1.5, 0.5]",
        "[0.5, 0.5]",
    ] {
        error_with("[0.5, 1.5]", borders);
        error_with("[0.25]", borders);
    }
}

#[test]
fn values_of_the_wrong_type_are_rejected() {
    let cases = [
        ("[1, 2, 3, 4]", "[1, \"2\", 3, 4]"),
        ("[1, 2, 3, 4]", "{\"1\": 2}"),
        ("[1, 2, 3, 4]", "4"),
        ("\"77\"", "\"seventy-seven\""),
        ("\"Borders\"", "\"Frontiers\""),
        ("\"cat_feature_value\"", "\"dog_feature_value\""),
        ("\"77\"", &format!("{:?}", "long".repeat(1000))),
        ("\"scale_and_bias\": [1, [0]]", "\"scale_and_bias\": 1"),
        ("\"oblivious_trees\": [", "\"oblivious_trees\": [null, "),
    ];
    for (old, new) in cases {
        error_with(old, new);
    }
}

#[test]
fn deep_nesting_is_rejected_everywhere() {
    let levels = 100_000;
    let lists = "[".repeat(levels) + &"]".repeat(levels);
    let nodes = "{\"left\":".repeat(levels) + "{\"value\":1}" + &"}".repeat(levels);
    error_with("[1, 2, 3, 4]", &lists);
    error_with("[0.5, 1.5]", &lists);
    error_with("{\"split_index\": 1}", &lists);
    error_with("{", &format!("{{\"model_info\": {{\"class_params\": {lists}}},"));
    let error = error_with("\"oblivious_trees\": [", &format!("\"trees\": [{nodes}, "));
    assert!(error.contains("recursion limit exceeded"), "{error}");
    // Skipped values may be nested arbitrarily deep.
    let skipped = GOOD.replacen('{', &format!("{{\"model_info\": {{\"note\": {lists}}},"), 1);
    ImportedModel::read(skipped.as_bytes()).unwrap();
}

/// A `model_info` prefix for the valid model.
fn with_model_info(info: &str) -> String {
    format!("{{\"model_info\": {{{info}}},")
}

#[test]
fn unsupported_features_are_rejected_by_name() {
    let loss = with_model_info(r#""params": {"loss_function": {"type": "Astrology"}}"#);
    let expected = "catboost models with the loss function \"Astrology\" cannot be served yet";
    assert_eq!(error_with("{", &loss), expected);
    assert!(import_error("CBM1 and flat buffers").contains("the binary format"));
}

#[test]
fn ctrs_with_an_overwritten_table_are_rejected() {
    let first = GOOD.find("{\"identifier\"").unwrap();
    let end = GOOD.find("}]\n},").unwrap() + 1;
    let twice = format!("{}, {}", &GOOD[..end], &GOOD[first..]);
    ImportedModel::read(twice.as_bytes()).unwrap();
    let several = [
        r#""params": {"loss_function": {"type": "MultiRMSE"}}"#,
        r#""model0:params": {"cat_feature_params": {"simple_ctrs": [
            {"ctr_type": "Borders", "target_binarization": {"border_count": 1, "border_type": "MinEntropy"}},
            {"ctr_type": "Borders", "target_binarization": {"border_count": 3, "border_type": "MinEntropy"}}]}}"#,
    ];
    for info in several {
        assert!(import_error(twice.replacen('{', &with_model_info(info), 1)).contains("CTRs"));
    }
}

#[test]
fn categories_that_catboost_rejects_are_rejected() {
    let model = ImportedModel::read(GOOD.as_bytes()).unwrap();
    let error = |category: Column| {
        let frame = Frame::new(vec![Column::float("x", vec![1.0]), category]).unwrap();
        model.predict(&frame).unwrap_err().to_string()
    };
    assert!(error(Column::text("c", vec![None])).contains("no missing categories"));
    assert!(error(Column::float("c", vec![1.5])).contains("a string or an integer"));
    assert!(error(Column::float("c", vec![f64::NAN])).contains("a string or an integer"));
}

#[test]
fn invalid_input_options_are_rejected_by_name() {
    let cases = [
        (r#"{"integer_categories": [0]}"#, "input 0 is not categorical"),
        (r#"{"integer_categories": [7]}"#, "input 7 is not categorical"),
        (r#"{"missing": "nan"}"#, "unknown field `missing`"),
    ];
    for (options, expected) in cases {
        let error = error_with("{", &with_model_info(&format!("\"covey_inputs\": {options}")));
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn large_file_with_a_late_error_uses_little_memory() {
    let leaves = "0.123456789,".repeat(1 << 20);
    let file = GOOD.replacen("[1, 2, 3, 4]", &format!("[{leaves} 1]"), 1);
    assert!(import_error(&file).contains("leaf values"));
}

proptest! {
    #[test]
    fn corrupt_file_is_rejected_or_scores(place in 0..GOOD.len(), length in 0_usize..12, new in "[0-9\\[\\]{}\",.e:-]{0,6}") {
        let end = GOOD.len().min(place + length);
        let file = format!("{}{new}{}", &GOOD[..place], &GOOD[end..]);
        let model = ImportedModel::read(file.as_bytes()).ok();
        // Building a very wide frame is slow.
        if let Some(model) = model.filter(|model| model.inputs.len() < 1000) {
            let columns = (0..model.inputs.len()).map(|input| Column::float(input.to_string(), vec![1.0, 2.0]));
            let answers = model.predict(&Frame::new(columns.collect()).unwrap());
            prop_assert_eq!(answers.unwrap().values.len(), 2 * model.outputs.len());
        }
    }
}
