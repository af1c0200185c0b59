//! Accidental corruption: truncated, empty or zero-filled files, and changed line endings.

use std::fs;
use std::path::PathBuf;

use crate::harness::corruption::{self, read};
use crate::harness::{budget, has_layers, samples};

/// All committed models, except those that `covey-neural` tests.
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
        .flat_map(|(format, extension)| samples(format, extension))
        .filter(|path| !has_layers(path));
    paths.map(|path| (path.clone(), fs::read(path).unwrap()))
}

#[test]
fn reserialized_document_gives_the_same_model() {
    for (path, file) in all() {
        corruption::assert_survives_reserialization(&path, &file);
    }
}

#[test]
fn model_truncated_anywhere_is_rejected() {
    for (path, file) in all() {
        corruption::assert_truncation_is_rejected(&path, &file);
    }
}

#[test]
fn model_with_zeroed_tail_is_rejected() {
    for (path, file) in all() {
        corruption::assert_zeroed_tail_is_rejected(&path, &file);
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
