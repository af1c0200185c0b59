//! Corrupt and malicious LightGBM files are rejected with clear errors, in bounded time and memory.

use covey_formats::{ImportError, ImportedModel, InputKind};
use covey_ml::{Column, Frame};
use proptest::prelude::*;

use crate::harness::budget::import_error;

/// A model of two columns: `x <= 0.5`, then a category of 1 or 33, then a linear leaf.
const GOOD: &str = "\
tree
version=v4
num_class=1
num_tree_per_iteration=1
label_index=0
max_feature_idx=1
objective=regression
feature_names=x c
feature_infos=[0:1] 1:33
tree_sizes=300 100

Tree=0
num_leaves=3
num_cat=1
split_feature=0 1
threshold=0.5 0
decision_type=10 1
left_child=1 -1
right_child=-3 -2
leaf_value=1 2 3
cat_boundaries=0 2
cat_threshold=2 2
is_linear=1
leaf_const=10 20 30
num_features=0 0 1
leaf_features=  0
leaf_coeff=  0.5
shrinkage=1


Tree=1
num_leaves=1
num_cat=0
leaf_value=100
shrinkage=1


end of trees

parameters:
[boosting: gbdt]
end of parameters

pandas_categorical:null
";

/// The valid model with one substring replaced.
fn changed(old: &str, new: &str) -> String {
    assert!(GOOD.contains(old), "{old}");
    GOOD.replacen(old, new, 1)
}

fn predict(file: &str, x: &[f64], c: &[f64]) -> Vec<f64> {
    let model = ImportedModel::read(file.as_bytes()).unwrap();
    let columns = vec![Column::float("x", x.to_vec()), Column::float("c", c.to_vec())];
    model.predict(&Frame::new(columns).unwrap()).unwrap().values
}

#[test]
fn valid_model_predicts() {
    let x = [0.5, 0.5, 0.5, 0.6, f64::NAN];
    let c = [1.0, 33.9, 2.0, 1.0, 1.0];
    assert_eq!(predict(GOOD, &x, &c), [110.0, 110.0, 120.0, 130.3, 110.0]);
    assert_eq!(
        predict(&GOOD.replace('\n', "\r\n"), &x, &c),
        predict(GOOD, &x, &c)
    );
}

#[test]
fn file_truncated_anywhere_is_rejected() {
    // The library also writes files that end with the trees or the parameters, so truncation there is undetectable.
    let section_ends =
        ["end of trees", "end of parameters"].map(|line| GOOD.find(line).unwrap() + line.len());
    let mut accepted = Vec::new();
    for end in 5..GOOD.len() - 1 {
        match ImportedModel::read(&GOOD.as_bytes()[..end]) {
            Ok(_) => accepted.push(end),
            Err(error) => assert!(matches!(error, ImportError::Corrupt { .. }), "{error}"),
        }
    }
    let parameters = GOOD.find("\nparameters:").unwrap() + "\nparameters:".len();
    let expected = (section_ends[0]..parameters).chain(section_ends[1]..=GOOD.find("pandas").unwrap());
    // These could be the start of `pandas_categorical:`.
    let expected = expected.filter(|end| !GOOD[..*end].ends_with("\np") && !GOOD[..*end].ends_with("\npa"));
    assert_eq!(accepted, expected.collect::<Vec<usize>>());
    let cut = import_error(&GOOD[..section_ends[1] - 1]);
    assert_eq!(
        cut,
        "end of the lightgbm model: there is no `end of parameters`: the file is truncated"
    );
}

/// A substring of the valid model, its replacement, and the expected error fragment.
const INVALID_FIELDS: &[(&str, &str, &str)] = &[
    (
        "left_child=1 -1",
        "left_child=0 -1",
        "tree 0, left_child of the lightgbm model: node 0 has child 0",
    ),
    (
        "left_child=1 -1",
        "left_child=2 -1",
        "node 0 has child 2, which is not after it",
    ),
    ("right_child=-3 -2", "right_child=-4 -2", "node 0 has child -4"),
    (
        "right_child=-3 -2",
        "right_child=-3 -1",
        "node 1 has child -1, which has another parent",
    ),
    ("left_child=1 -1", "left_child=1", "1 numbers are missing"),
    (
        "left_child=1 -1",
        "left_child=1 -1 -2",
        "there are extra numbers, starting at `-2`",
    ),
    ("left_child=1 -1\n", "", "the line is missing"),
    ("num_leaves=3", "num_leaves=0", "there are none"),
    ("num_leaves=3", "num_leaves=-3", "`-3` is not a valid number"),
    (
        "num_leaves=3",
        "num_leaves=1000000000",
        "1000000000 leaves in a tree",
    ),
    ("num_cat=1", "num_cat=1000000000", "more sets than splits"),
    ("num_cat=1", "num_cat=0", "0 is not the next set"),
    ("threshold=0.5 0", "threshold=0.5 7", "7 is not the next set"),
    ("threshold=0.5 0", "threshold=nan 0", "compares with NaN"),
    (
        "threshold=0.5 0",
        "threshold=half 0",
        "`half` is not a valid number",
    ),
    ("decision_type=10 1", "decision_type=14 1", "unknown type"),
    (
        "decision_type=10 1",
        "decision_type=300 1",
        "`300` is not a valid number",
    ),
    ("cat_boundaries=0 2", "cat_boundaries=2 0", "do not ascend"),
    (
        "cat_boundaries=0 2",
        "cat_boundaries=0 4000000000",
        "categories above 16777215",
    ),
    (
        "cat_boundaries=0 2",
        "cat_boundaries=0 3",
        "1 numbers are missing",
    ),
    ("split_feature=0 1", "split_feature=0 2", "reads column 2 of 2"),
    ("leaf_value=1 2 3", "leaf_value=1 2 inf", "non-finite value inf"),
    (
        "num_features=0 0 1",
        "num_features=0 0 1000000000",
        "leaf 2 reads 1000000000 of 2 columns",
    ),
    ("is_linear=1", "is_linear=2", "neither 0 nor 1"),
    (
        "num_class=1\nnum_tree_per_iteration=1",
        "num_class=1000000000",
        "do not make rounds of 1000000000",
    ),
    (
        "num_class=1\nnum_tree_per_iteration=1",
        "num_class=0",
        "do not make rounds of 0",
    ),
    (
        "num_tree_per_iteration=1",
        "num_tree_per_iteration=2",
        "differs from num_class",
    ),
    (
        "max_feature_idx=1",
        "max_feature_idx=1000000000",
        "expected 1000000001 entries",
    ),
    (
        "max_feature_idx=1",
        "max_feature_idx=-1",
        "`-1` is not a valid number",
    ),
    ("feature_names=x c", "feature_names=x", "expected 2 entries"),
    ("tree_sizes=300 100", "tree_sizes=300", "fewer than the 2 trees"),
    ("Tree=1\n", "Bush=1\n", "more than the 1 trees"),
    (
        "objective=regression",
        "objective=binary",
        "sigmoid is not a positive number",
    ),
    (
        "objective=regression",
        "objective=binary sigmoid:-1",
        "sigmoid is not a positive number",
    ),
    (
        "objective=regression",
        "objective=multiclass num_class:3",
        "it has 3 outputs",
    ),
    ("categorical:null", "categorical:{}", "not a list of lists"),
    ("categorical:null", "categorical:[[\"a\", ", "not a list of lists"),
];

#[test]
fn invalid_fields_are_rejected_with_their_location() {
    for (old, new, expected) in INVALID_FIELDS {
        let error = import_error(changed(old, new));
        assert!(error.contains(expected), "{new}: {error}");
    }
}

#[test]
fn unsupported_features_are_rejected_by_name() {
    let cases = [
        ("version=v4", "version=v5", "the format `v5`"),
        ("version=v4\n", "", "the format of versions before 2.0.12"),
        (
            "=regression",
            "=poisson sqrt",
            "`reg_sqrt` and the objective `poisson`",
        ),
        ("=regression", "=astrology", "the objective `astrology`"),
        (
            "categorical:null",
            "categorical:[[1, \"a\"]]",
            "pandas categories of strings and numbers in one column",
        ),
        (
            "categorical:null",
            "categorical:[[1, 2]]",
            "pandas categories that the file assigns to no columns",
        ),
    ];
    for (old, new, what) in cases {
        let expected = format!("lightgbm models with {what} cannot be served yet");
        assert_eq!(import_error(changed(old, new)), expected);
    }
    let forest = changed("version=v4", "version=v2\naverage_output").replace("=regression", "=xentropy");
    assert!(import_error(&forest).contains("random forests of versions before 2.3"));
}

#[test]
fn pandas_categories_are_assigned_from_feature_infos() {
    let long: Vec<String> = (0..34).map(|index| format!("\"city {index}\"")).collect();
    let model = changed(
        "categorical:null",
        &format!("categorical:[[{}]]", long.join(", ")),
    );
    let model = ImportedModel::read(model.as_bytes()).unwrap();
    assert_eq!(model.inputs[0].kind, InputKind::Number);
    assert!(matches!(&model.inputs[1].kind, InputKind::Category(texts) if texts[33] == "city 33"));

    let codes: Vec<String> = (0..34).map(|index| (1000 - 10 * index).to_string()).collect();
    let model = changed(
        "categorical:null",
        &format!("categorical:[[{}]]", codes.join(", ")),
    );
    let c = [990.0, 670.0, 980.0, 1.0, f64::NAN];
    assert_eq!(
        predict(&model, &[0.0; 5], &c),
        [110.0, 110.0, 120.0, 120.0, 120.0]
    );
}

#[test]
fn lines_of_50_mb_are_rejected_within_a_second_and_64_mib() {
    let cases = [
        ("tree\n", "a=b\n"),
        ("objective=", "x "),
        ("max_feature_idx=", "1"),
        ("feature_names=", "x "),
        ("tree_sizes=", "1 "),
        ("num_leaves=", "9"),
        ("leaf_value=", "1 "),
        ("leaf_value=", " "),
        ("cat_threshold=", "0 "),
        ("leaf_coeff=", "1 "),
        ("Tree=0\n", "Tree=0\n\n"),
        ("pandas_categorical:", "["),
        ("pandas_categorical:", "[],"),
        ("pandas_categorical:[[\"", "x"),
    ];
    for (start, word) in cases {
        let index = GOOD.find(start.split('[').next().unwrap()).unwrap();
        let (before, after) = GOOD.split_at(index);
        let mut file = String::with_capacity(51_000_000);
        file.push_str(before);
        file.push_str(start);
        let words = word.repeat(100_000);
        while file.len() < 50_000_000 {
            file.push_str(&words);
        }
        file.push_str(after);
        println!("{start:?}: {}", import_error(&file));
    }
}

proptest! {
    #[test]
    fn mutated_file_is_rejected_or_predicts(
        changes in proptest::collection::vec((0..GOOD.len(), proptest::sample::select(b"0123456789-. =\nena:[]".to_vec())), 1..4),
        x in proptest::num::f64::ANY,
        c in proptest::num::f64::ANY,
    ) {
        let mut file = GOOD.as_bytes().to_vec();
        for (place, byte) in changes {
            file[place] = byte;
        }
        match ImportedModel::read(&file) {
            Err(error) => prop_assert!(!matches!(error, ImportError::Rows(_))),
            Ok(model) => {
                let columns = model.inputs.iter().zip([x, c]).enumerate();
                let columns = columns.map(|(place, (_, value))| Column::float(place.to_string(), vec![value]));
                let frame = Frame::new(columns.collect()).unwrap();
                prop_assert_eq!(model.predict(&frame).unwrap().values.len(), model.outputs.len());
            }
        }
    }
}
