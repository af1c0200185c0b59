//! Accidental corruption: truncated, empty or zero-filled files, and changed line endings.

use std::fs;
use std::path::{Path, PathBuf};

use covey_formats::{ImportError, ImportedModel};

use crate::hostile::random::Random;
use crate::hostile::{binary, budget, fuzz, json, samples};

/// All committed models.
fn all() -> impl Iterator<Item = (PathBuf, Vec<u8>)> {
    let kinds = [
        ("xgboost", ".json"),
        ("xgboost", ".ubj"),
        ("lightgbm", ".txt"),
        ("catboost", ".json"),
        ("onnx", ".onnx"),
    ];
    let paths = kinds
        .into_iter()
        .flat_map(|(format, extension)| samples(format, extension));
    paths.map(|path| (path.clone(), fs::read(path).unwrap()))
}

/// A model's inputs, outputs and predictions, as a string.
fn read(file: &[u8]) -> String {
    let model = ImportedModel::read(file).unwrap();
    let predictions = model.predict(&fuzz::frame(&model, &mut Random(1)));
    format!("{:?} {:?} {predictions:?}", model.inputs, model.outputs)
}

#[test]
fn reserialized_document_gives_the_same_model() {
    for (path, file) in all() {
        let parts = match path.extension().unwrap().to_str().unwrap() {
            "json" => json::parts(&file),
            "ubj" => binary::ubjson(&file),
            "txt" => json::lines(&file),
            _ => binary::protobuf(&file),
        };
        assert!(read(&parts.to_bytes()) == read(&file), "{}", path.display());
    }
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

#[test]
fn model_truncated_anywhere_is_rejected() {
    for (path, file) in all() {
        let end = end(&path, &file);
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
}

#[test]
fn model_with_zeroed_tail_is_rejected() {
    for (path, mut file) in all() {
        let half = file.len() / 2;
        file[half..].fill(0);
        let result = budget::read(&file).unwrap_or_else(|reason| panic!("{}: {reason}", path.display()));
        assert!(
            matches!(result, Err(ImportError::Corrupt { .. })),
            "{}: {result:?}",
            path.display()
        );
    }
}

#[test]
fn non_models_are_rejected_as_unknown_format() {
    let files: [&[u8]; 12] = [
        b"",
        b"\n",
        b"{}",
        b"[]",
        b"null",
        &[0; 100_000],
        &[255; 100_000],
        b"\x80\x04\x95\x10\0\0\0\0\0\0\0\x8c\x07sklearn",
        b"PK\x03\x04 and so on",
        b"\x1f\x8b\x08\0\0\0\0\0",
        b"age,income,label\n1,2,3\n",
        b"\xef\xbb\xbftree",
    ];
    for file in files {
        let result = budget::import_error(file);
        assert!(result.starts_with("the file is not an XGBoost"), "{result}");
    }
}

#[test]
fn line_endings_do_not_matter() {
    for (path, file) in all() {
        if !["json", "txt"]
            .iter()
            .any(|extension| path.extension().unwrap() == *extension)
        {
            continue;
        }
        let text = String::from_utf8(file).unwrap();
        let expected = read(text.as_bytes());
        let others = [
            text.replace('\n', "\r\n"),
            text.trim_end().to_owned(),
            format!("{text}\n\r\n"),
        ];
        for (index, other) in others.iter().enumerate() {
            assert!(
                read(other.as_bytes()) == expected,
                "{} with line ends {index}",
                path.display()
            );
        }
    }
}
