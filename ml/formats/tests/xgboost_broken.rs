//! Small inline XGBoost files: versions newer than those in the parity tests, and corrupt or malicious files, which are rejected
//! with clear errors in bounded time and memory.

use std::fs;
use std::path::Path;

use covey_formats::{ImportError, ImportedModel};
use covey_ml::{Column, Frame};
use proptest::prelude::*;

use crate::harness::budget::import_error;

/// A model with one split.
const MODEL: &str = r#"{"learner":{"attributes":{},"feature_names":[],"feature_types":[],
"gradient_booster":{"model":{"gbtree_model_param":{"num_parallel_tree":"1","num_trees":"1"},"tree_info":[0],
"trees":[{"base_weights":[0,0,0],"categories":[],"categories_nodes":[],"categories_segments":[],"categories_sizes":[],
"default_left":[0,0,0],"id":0,"left_children":[1,-1,-1],"parents":[2147483647,0,0],"right_children":[2,-1,-1],
"split_conditions":[5E-1,-1E0,1E0],"split_indices":[0,0,0],"split_type":[0,0,0],
"tree_param":{"num_deleted":"0","num_feature":"1","num_nodes":"3","size_leaf_vector":"1"}}]},"name":"gbtree"},
"learner_model_param":{"base_score":"[5E-1]","num_class":"0","num_feature":"1","num_target":"1"},
"objective":{"name":"reg:squarederror"}},"version":[3,2,0]}"#;

/// The model with one substring replaced.
fn with(pattern: &str, replacement: &str) -> String {
    assert_eq!(MODEL.matches(pattern).count(), 1, "{pattern}");
    MODEL.replace(pattern, replacement)
}

/// Predicts with a single-column model.
fn predict(model: &str, column: Vec<f64>) -> Vec<f64> {
    let rows = Frame::new(vec![Column::float("x", column)]).unwrap();
    let model = ImportedModel::read(model.as_bytes()).unwrap();
    model.predict(&rows).unwrap().values
}

#[test]
fn valid_model_is_read() {
    assert_eq!(predict(MODEL, vec![0.4, 0.5, f64::NAN]), [-0.5, 1.5, 1.5]);
    assert_eq!(predict(&format!("\n{MODEL}\n"), vec![0.4]), [-0.5]);
}

#[test]
fn since_3_4_the_weights_of_dart_are_in_the_model() {
    let model = with("\"tree_info\"", "\"weight_drop\":[2.5E-1],\"tree_info\"");
    assert_eq!(predict(&model, vec![0.4, 0.5]), [0.25, 0.75]);
}

#[test]
fn since_3_4_quantiles_do_not_cross() {
    let model =
        with("reg:squarederror", "reg:quantileerror").replace("\"num_target\":\"1\"", "\"num_target\":\"2\"");
    assert_eq!(predict(&model, vec![0.5]), [1.5, 0.5]);
    assert_eq!(
        predict(&model.replace("[3,2,0]", "[3,4,0]"), vec![0.5]),
        [0.5, 1.5]
    );
}

/// The categories `é` and `b`, and a split that sends `é` to the right.
fn with_categories() -> String {
    let encoding = "{\"offsets\":[0,2,3],\"values\":[-61,-87,98]}";
    with(
        "\"tree_info\"",
        &format!("\"cats\":{{\"enc\":[{encoding}]}},\"tree_info\""),
    )
    .replace("\"split_type\":[0,0,0]", "\"split_type\":[1,0,0]")
    .replace("\"categories\":[]", "\"categories\":[0]")
    .replace("\"categories_nodes\":[]", "\"categories_nodes\":[0]")
    .replace("\"categories_segments\":[]", "\"categories_segments\":[0]")
    .replace("\"categories_sizes\":[]", "\"categories_sizes\":[1]")
}

#[test]
fn overlapping_categories_do_not_exhaust_memory() {
    let text = vec!["97"; 200_000].join(",");
    let offsets = vec!["0,200000"; 1000].join(",");
    let model = with_categories().replace("[0,2,3]", &format!("[{offsets}]"));
    let error = import_error(model.replace("[-61,-87,98]", &format!("[{text}]")));
    assert!(error.contains("categories are truncated or overlap"), "{error}");
}

#[test]
fn categories_that_are_not_ascii_are_read_since_3_4() {
    let error = import_error(with_categories());
    assert!(error.contains("categories that are not ASCII"), "{error}");
    let model = ImportedModel::read(with_categories().replace("[3,2,0]", "[3,4,0]").as_bytes()).unwrap();
    let towns = ["é", "b"].map(|town| Some(town.to_owned()));
    let rows = Frame::new(vec![Column::text("x", towns.to_vec())]).unwrap();
    assert_eq!(model.predict(&rows).unwrap().values, [1.5, -0.5]);
}

#[test]
fn error_names_the_location() {
    let cases = [
        (
            with("[1,-1,-1]", "[0,-1,-1]"),
            "tree 0 of the xgboost model: node 0 has children 0 and 2",
        ),
        (with("[1,-1,-1]", "[1,1,-1]"), "node 1 has children 1 and -1"),
        (
            with("[1,-1,-1],", "[2,-1,-1],").replace("[2,-1,-1],\n", "[3,-1,-1],\n"),
            "not adjacent among 3 nodes",
        ),
        (with("[1,-1,-1]", "[-7,-1,-1]"), "node 0 has children -7 and 2"),
        (
            with("\"num_nodes\":\"3\"", "\"num_nodes\":\"1000000000\""),
            "1000000000 nodes and 3 left_children",
        ),
        (
            with("\"num_nodes\":\"3\"", "\"num_nodes\":\"-3\""),
            "\"-3\" is not a valid number",
        ),
        (
            with("[5E-1,-1E0,1E0]", "[NaN,-1E0,1E0]"),
            "node 0 compares with NaN",
        ),
        (
            with("[5E-1,-1E0,1E0]", "[5E-1,-1E0,Infinity]"),
            "non-finite value inf",
        ),
        (
            with("[5E-1,-1E0,1E0]", "[5E-1,-1E0]"),
            "3 nodes and 2 split_conditions",
        ),
        (
            with("[5E-1,-1E0,1E0]", "[5E-1,\"-1\",1E0]"),
            "invalid type: string \"-1\", expected f32",
        ),
        (
            with("\"split_indices\":[0,0,0]", "\"split_indices\":[1,0,0]"),
            "node 0 reads column 1 of 1",
        ),
        (
            with("\"split_indices\":[0,0,0]", "\"split_indices\":{}"),
            "invalid type: map",
        ),
        (
            with("\"split_type\":[0,0,0]", "\"split_type\":[1,0,0]"),
            "node 0 has split type 1 and no set",
        ),
        (
            with("\"default_left\":[0,0,0]", "\"default_left\":[2,0,0]"),
            "expected a boolean",
        ),
        (with("\"id\":0", "\"id\":1"), "its id is 1"),
        (
            with("\"tree_info\":[0]", "\"tree_info\":[5]"),
            "it adds to outputs 5..6 of 1",
        ),
        (
            with("\"tree_info\":[0]", "\"tree_info\":[]"),
            "there are 1, with 0 tree_info",
        ),
    ];
    for (file, reason) in cases {
        let error = import_error(&file);
        assert!(error.contains(reason), "{error}\nshould say: {reason}");
    }
}

#[test]
fn error_names_the_parameter() {
    let cases = [
        (with("[5E-1]", "[NaN]"), "base_score of the xgboost model"),
        (with("[5E-1]", "[1E0,2E0]"), "not a valid base for 1 outputs"),
        (with("[5E-1]", ""), "base_score, byte 0"),
        (
            with("\"learner_model_param\"", "\"other\""),
            "missing field `learner_model_param`",
        ),
    ];
    for (file, reason) in cases {
        let error = import_error(&file);
        assert!(error.contains(reason), "{error}\nshould say: {reason}");
    }
}

#[test]
fn unsupported_features_are_rejected_by_name() {
    let cases = [
        (
            with("reg:squarederror", "reg:magic"),
            "the objective \"reg:magic\"",
        ),
        (
            with("\"name\":\"gbtree\"", "\"name\":\"gbforest\""),
            "the booster \"gbforest\"",
        ),
        (with("[3,2,0]", "[4,0,0]"), "version 4"),
        (
            with(
                "\"attributes\":{}",
                "\"attributes\":{\"scikit_learn\":\"{\\\"missing\\\": -999.0}\"}",
            ),
            "-999 as the missing value",
        ),
        (
            with("reg:squarederror", &"x".repeat(1 << 20)),
            "the objective \"xxxx",
        ),
    ];
    let cases = cases.map(|(file, reason)| (file.into_bytes(), reason));
    let old = [&b"binf"[..], &[0; 136], b"\x06\0\0\0\0\0\0\0gbtree\x02\0\0\0"].concat();
    for (file, reason) in cases.into_iter().chain([(old, "the old binary format")]) {
        let error = ImportedModel::read(&file).unwrap_err();
        assert!(matches!(error, ImportError::Unsupported { .. }), "{error}");
        assert!(import_error(&file).contains(reason), "{error}");
    }
}

const SETS: usize = 100_000;

/// A model with many sets of categories, which begin at `first` and have `size` of them.
fn with_sets(first: fn(usize) -> usize, size: usize, category: usize) -> Vec<u8> {
    let list = |value: &dyn Fn(usize) -> usize| {
        let values: Vec<String> = (0..SETS).map(|index| value(index).to_string()).collect();
        values.join(",")
    };
    let mut file = MODEL.to_owned();
    for (name, values) in [
        ("categories", list(&|_| category)),
        ("categories_nodes", list(&|index| index)),
        ("categories_segments", list(&first)),
        ("categories_sizes", list(&|_| size)),
    ] {
        file = file.replace(&format!("\"{name}\":[]"), &format!("\"{name}\":[{values}]"));
    }
    file.into_bytes()
}

/// Small files that declare huge sizes.
fn bombs() -> Vec<Vec<u8>> {
    let deep = |open: &str| format!("{{\"learner\":{}", open.repeat(100_000)).into_bytes();
    let long = b"\x7f\xff\xff\xff\xff\xff\xff\xff";
    let mut files = vec![
        deep("["),
        deep("{\"a\":"),
        deep("{\"gradient_booster\":{\"gbtree\":"),
        [&b"{i\x07learner"[..], &b"[".repeat(100_000)].concat(),
        [&b"{i\x07learner"[..], &b"{i\x01a".repeat(100_000)].concat(),
        [&b"{i\x07learner"[..], &b"S".repeat(100_000)].concat(),
        with_sets(|index| index, 1, 16_777_215),
        with_sets(|_| 0, SETS, 1),
        with("5E-1,-1E0", &format!("\"{}\"", "x".repeat(1 << 20))).into_bytes(),
        with("\"num_class\":\"0\"", "\"num_class\":\"4000000000\"").into_bytes(),
        with("\"num_target\":\"1\"", "\"num_target\":\"4000000000\"").into_bytes(),
        with(
            "\"num_feature\":\"1\",\"num_target\"",
            "\"num_feature\":\"4000000000\",\"num_target\"",
        )
        .into_bytes(),
    ];
    for start in [&b"[$d#L"[..], b"[$U#L", b"[#L", b"{#L", b"SL", b"[$Z#L"] {
        files.push([&b"{L\0\0\0\0\0\0\0\x07learner"[..], start, long, b"abc"].concat());
    }
    files
}

#[test]
fn huge_declared_sizes_stay_within_budget() {
    for (index, file) in bombs().iter().enumerate() {
        println!("{index}: {}", import_error(file));
    }
}

#[test]
fn truncated_file_is_rejected() {
    let binary =
        fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/xgboost/3.2-vector-leaves.ubj"));
    for complete in [MODEL.as_bytes(), &binary.unwrap()] {
        for end in (0..complete.len()).step_by(1 + complete.len() / 500) {
            import_error(&complete[..end]);
        }
    }
}

proptest! {
    #[test]
    fn mutated_byte_never_panics(place in 0..MODEL.len(), byte in any::<u8>()) {
        let mut file = MODEL.as_bytes().to_vec();
        file[place] = byte;
        if let Ok(model) = ImportedModel::read(&file) {
            let columns = (0..model.inputs.len()).map(|place| Column::float(place.to_string(), vec![0.0, f64::NAN]));
            prop_assert!(model.predict(&Frame::new(columns.collect()).unwrap()).is_ok());
        }
    }
}
