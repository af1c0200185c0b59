//! Checks how the importer handles one valid model file after accidental corruption.

use std::path::Path;

use covey_formats::{ImportError, ImportedModel};

use crate::harness::random::Random;
use crate::harness::{binary, budget, fuzz, json};

/// A model's inputs, outputs and predictions, as a string.
pub(crate) fn read(file: &[u8]) -> String {
    let model = ImportedModel::read(file).unwrap();
    let predictions = model.predict(&fuzz::frame(&model, &mut Random(1)));
    format!("{:?} {:?} {predictions:?}", model.inputs, model.outputs)
}

/// Asserts that splitting the file into parts and joining them gives the same model.
pub(crate) fn assert_survives_reserialization(path: &Path, file: &[u8]) {
    let parts = match path.extension().unwrap().to_str().unwrap() {
        "json" => json::parts(file),
        "ubj" => binary::ubjson(file),
        "txt" => json::lines(file),
        _ => binary::protobuf(file),
    };
    assert!(read(&parts.to_bytes()) == read(file), "{}", path.display());
}

/// The end of the required data. A file truncated after it may still be valid.
fn end(path: &Path, file: &[u8]) -> usize {
    match path.extension().unwrap().to_str().unwrap() {
        // LightGBM itself writes files that end after the trees.
        "txt" => {
            let trees = b"\nend of trees";
            let end = file.windows(trees.len()).position(|part| part == trees);
            end.expect("the trees have an end")
        }
        // Opset versions follow the graph, and not all are needed.
        "onnx" => binary::end_of(file, 7),
        _ => file.trim_ascii_end().len(),
    }
}

/// Asserts that the file is rejected when truncated at any of 50 positions.
pub(crate) fn assert_truncation_is_rejected(path: &Path, file: &[u8]) {
    let end = end(path, file);
    for part in 0..50 {
        let cut = end * part / 50;
        let result =
            budget::read(&file[..cut]).unwrap_or_else(|reason| panic!("{}: {reason}", path.display()));
        assert!(
            result.is_err(),
            "{} was accepted when truncated at byte {cut}",
            path.display()
        );
    }
}

/// Asserts that the file is reported as corrupt when its second half is zeroed.
pub(crate) fn assert_zeroed_tail_is_rejected(path: &Path, file: &[u8]) {
    let mut file = file.to_vec();
    let half = file.len() / 2;
    file[half..].fill(0);
    let result = budget::read(&file).unwrap_or_else(|reason| panic!("{}: {reason}", path.display()));
    assert!(
        matches!(result, Err(ImportError::Corrupt { .. })),
        "{}: {result:?}",
        path.display()
    );
}
