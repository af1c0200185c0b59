//! Small files that expand enormously, found by fuzzing or code review.

use std::fs;

use covey_formats::ImportedModel;
use covey_ml::{Column, Frame};

use crate::harness::document::Part;
use crate::harness::{binary, budget, samples};

/// The children of the first group that contains bytes ending in `end`.
fn group<'a>(part: &'a mut Part, end: &[u8]) -> Option<&'a mut Vec<Part>> {
    let Part::Group(_, parts) = part else {
        return None;
    };
    if parts
        .iter()
        .any(|part| matches!(part, Part::Bytes(bytes) if bytes.ends_with(end)))
    {
        return Some(parts);
    }
    parts.iter_mut().find_map(|part| group(part, end))
}

#[test]
fn repeated_tree_roots_do_not_exhaust_memory() {
    let mut model = binary::protobuf(&fs::read(&samples("onnx", "trees_joined.onnx")[0]).unwrap());
    let roots = group(&mut model, b"tree_roots").unwrap();
    // The field with the last root.
    let root = roots
        .iter()
        .rfind(|part| matches!(part, Part::Bytes(bytes) if bytes[0] == 8 << 3));
    let root = root.unwrap().clone();
    roots.extend(vec![root; 200_000]);
    let error = budget::import_error(model.to_bytes());
    assert!(error.contains("shares nodes with other trees"), "{error}");
}

#[test]
fn model_with_many_categories_scores_in_little_memory() {
    let values: Vec<String> = (0..20_000).map(|value| value.to_string()).collect();
    let model = format!(
        r#"{{"features_info": {{"categorical_features": [{{"feature_index": 0, "flat_feature_index": 0, "values": [{}]}}]}},
        "oblivious_trees": [{{"leaf_values": [1, 2], "splits": [{{"split_index": 7}}]}}]}}"#,
        values.join(",")
    );
    let model = ImportedModel::read(model.as_bytes()).unwrap();
    let frame = Frame::new(vec![Column::text("city", vec![Some("Bern".to_owned()); 1000])]).unwrap();
    let predictions = budget::within(|| model.predict(&frame).unwrap()).unwrap();
    assert_eq!(predictions.values, [1.0; 1000]);
}
