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
        .flat_map(|(format, ending)| samples(format, ending));
    paths.map(|path| (path.clone(), fs::read(path).unwrap()))
}

/// A model's inputs, outputs and predictions, as a string.
fn read(file: &[u8]) -> String {
    let model = ImportedModel::read(file).unwrap();
    let answers = model.predict(&fuzz::frame(&model, &mut Random(1)));
    format!("{:?} {:?} {answers:?}", model.inputs, model.outputs)
}

#[test]
fn the_parts_of_a_document_make_the_same_model() {
    for (path, file) in all() {
        let parts = match path.extension().unwrap().to_str().unwrap() {
            "json" => json::parts(&file),
            "ubj" => binary::ubjson(&file),
            "txt" => json::lines(&file),
            _ => binary::protobuf(&file),
        };
        assert!(read(&parts.file()) == read(&file), "{}", path.display());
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
fn a_model_that_is_cut_off_anywhere_is_refused() {
    for (path, file) in all() {
        let end = end(&path, &file);
        for part in 0..50 {
            let cut = end * part / 50;
            let refused =
                budget::read(&file[..cut]).unwrap_or_else(|reason| panic!("{}: {reason}", path.display()));
            assert!(
                refused.is_err(),
                "{} was accepted when truncated at byte {cut}",
                path.display()
            );
        }
    }
}

#[test]
fn a_model_whose_rest_is_zeros_is_refused() {
    for (path, mut file) in all() {
        let half = file.len() / 2;
        file[half..].fill(0);
        let refused = budget::read(&file).unwrap_or_else(|reason| panic!("{}: {reason}", path.display()));
        assert!(
            matches!(refused, Err(ImportError::Broken { .. })),
            "{}: {refused:?}",
            path.display()
        );
    }
}

#[test]
fn what_is_no_model_is_refused_as_such() {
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
        let refused = budget::refusal(file);
        assert!(
            refused.starts_with("the file is not an XGBoost"),
            "{refused}"
        );
    }
}

#[test]
fn ends_of_lines_change_nothing() {
    for (path, file) in all() {
        if !["json", "txt"]
            .iter()
            .any(|ending| path.extension().unwrap() == *ending)
        {
            continue;
        }
        let text = String::from_utf8(file).unwrap();
        let whole = read(text.as_bytes());
        let others = [
            text.replace('\n', "\r\n"),
            text.trim_end().to_owned(),
            format!("{text}\n\r\n"),
        ];
        for (place, other) in others.iter().enumerate() {
            assert!(
                read(other.as_bytes()) == whole,
                "{} with line ends {place}",
                path.display()
            );
        }
    }
}
