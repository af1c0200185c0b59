//! Validation, scoring and explanation of pipeline files. The Python tests compare conversions with their libraries.

use covey_formats::{Format, ImportError, ImportedModel};
use covey_ml::Frame;
use covey_ml::frame::Column;
use serde_json::{Value, json};

/// Imputes `amount`, encodes `city`, rejects unknown cities, and applies a tree and a curve.
fn document() -> Value {
    let tree = json!({
        "output": 0, "width": 1, "left": [1, 0, 3, 0, 0], "right": [2, 0, 4, 0, 0],
        "feature": [1, 0, 0, 0, 0], "threshold": [5, 0, 0, 0, 0], "categories": {"2": [1]},
        "missing_left": [false, false, false, false, false], "cover": [4, 2, 2, 1, 1], "values": [0, 4, 8],
    });
    json!({
        "inputs": [{"name": "amount", "kind": "number"}, {"name": "city", "kind": "string"}],
        "steps": [
            {"constant": 7},
            {"binary": ["coalesce", 0, 2]},
            {"lookup": {"column": 1, "strings": [["Rome", 1], ["Oslo", 0]], "missing": 0}},
            {"require_finite": [4]},
            {"forest": {"columns": [4, 3], "start": [0], "divisor": 1, "trees": [tree]}},
            {"interpolate": {"column": 5, "points": [[2, 0], [6, 1]]}},
        ],
        "outputs": [{"name": "prediction", "column": 6}],
        "meaning": "probability",
        "margins": ["score"],
    })
}

fn read(document: &Value) -> Result<ImportedModel, ImportError> {
    ImportedModel::read(format!("covey-pipeline 1\n{document}\n").as_bytes())
}

fn rows(repeats: usize) -> Frame {
    let amounts = [5.0, 5.0_f64.next_up(), f64::NAN, 1.0].repeat(repeats);
    let cities = [Some("Rome"), Some("Rome"), None, Some("Bern")].repeat(repeats);
    let cities = cities.into_iter().map(|city| city.map(str::to_owned)).collect();
    Frame::new(vec![
        Column::float("amount", amounts),
        Column::text("city", cities),
    ])
    .unwrap()
}

#[test]
fn only_rejected_rows_have_no_prediction_in_any_batch_size() {
    let model = read(&document()).unwrap();
    assert_eq!(model.format, Format::Pipeline);
    for repeats in [0, 1, 300] {
        let values = model.predict(&rows(repeats)).unwrap().values;
        assert_eq!(values.len(), 4 * repeats);
        for values in values.chunks(4) {
            assert_eq!(values[..3], [0.0, 0.5, 1.0]);
            assert!(values[3].is_nan());
        }
    }
}

#[test]
fn contributions_belong_to_the_source_columns() {
    let model = read(&document()).unwrap();
    assert_eq!(model.margin_names(), ["score"]);
    let values = model.explain(&rows(1)).unwrap().values;
    let expected = [-2.5, -0.5, 3.0, 2.5, -1.5, 3.0, 3.5, 1.5, 3.0];
    for (actual, expected) in values.iter().zip(expected) {
        assert!((actual - expected).abs() < 1e-12, "{values:?}");
    }
    assert!(values[9..12].iter().all(|value| value.is_nan()));
}

#[test]
fn invalid_documents_are_rejected_with_the_field_and_value() {
    let embedded = |bytes: usize| json!({"model": {"columns": [0], "bytes": bytes, "width": 1}});
    let cases = [
        ("/inputs", json!([]), "the list is empty"),
        ("/meaning", json!("classes"), "requires at least 2"),
        ("/margins", json!(["a", "b"]), "2 names"),
        ("/outputs/0/column", json!(7), "column 7 is not among"),
        ("/steps/0", embedded(9), "`bytes` is 9"),
        ("/steps/0", embedded(0), "not an XGBoost"),
        ("/steps/1/binary/0", json!("modulo"), "modulo"),
        ("/steps/1/binary/1", json!(1), "column 1 holds strings"),
        ("/steps/1/binary/2", json!(3), "column 3 is not among"),
        ("/steps/2/lookup/column", json!(0), "column 0 holds numbers"),
        ("/steps/2/lookup/strings/0/0", json!("Oslo"), "occurs twice"),
        ("/steps/4/forest/columns/0", json!(1), "column 1 holds strings"),
        ("/steps/4/forest/divisor", json!(0), "`divisor` is 0"),
        ("/steps/4/forest/trees/0/left/0", json!(2), "node 1 has 0 parents"),
        ("/steps/4/forest/trees/0/values", json!([1]), "instead of 3"),
        ("/steps/5/interpolate/points/1/0", json!(1), "1 follows 2"),
    ];
    for (path, value, expected) in cases {
        let mut document = document();
        *document.pointer_mut(path).unwrap() = value;
        let error = read(&document).unwrap_err().to_string();
        assert!(error.contains(expected), "{path}: {error}");
    }
    let error = ImportedModel::read(b"covey-pipeline 2\n{}").unwrap_err();
    assert!(error.to_string().contains("format version \"2\""), "{error}");
}

#[test]
fn no_changed_number_causes_a_panic() {
    let text = format!("covey-pipeline 1\n{}\n", document());
    for (position, _) in text.match_indices(|character: char| character.is_ascii_digit()) {
        for number in ["0", "1", "2", "5", "-1", "4294967295", "1e308", "null"] {
            let changed = format!("{}{number}{}", &text[..position], &text[position + 1..]);
            if let Ok(model) = ImportedModel::read(changed.as_bytes()) {
                assert_eq!(model.predict(&rows(1)).unwrap().values.len(), 4);
                if let Err(error) = model.explain(&rows(1)) {
                    assert!(matches!(error, ImportError::Unexplained { .. }), "{error}");
                }
            }
        }
    }
}
