//! The inputs of a model: their names, and since version 3.1 their categories.

use super::file::{Encoding, Learner, Version};
use super::{corrupt, unsupported};
use crate::error::Result;
use crate::lightgbm::Codes;
use crate::model::{Input, InputKind};

/// The inputs of a model.
pub(super) struct Inputs {
    /// Their names and kinds.
    pub(super) inputs: Vec<Input>,
    /// Code mappings for numeric categories, if any.
    pub(super) codes: Option<Codes>,
}

/// Reads the inputs.
///
/// # Errors
/// [`crate::ImportError`] if the categories are corrupt, including by an XGBoost bug.
pub(super) fn read(learner: &Learner, version: Version) -> Result<Inputs> {
    let booster = &learner.gradient_booster;
    let trees = booster.gbtree.as_ref().map(|booster| &booster.model);
    let encodings = trees
        .or(booster.model.as_ref())
        .map_or(&[][..], |model| &model.cats.enc);
    let columns = learner.learner_model_param.num_feature as usize;
    let input = |column: usize| Input {
        name: learner.feature_names.get(column).cloned(),
        kind: InputKind::Number,
    };
    let mut inputs: Vec<Input> = (0..columns).map(input).collect();
    let mut codes = Vec::new();
    for (column, (input, encoding)) in inputs.iter_mut().zip(encodings).enumerate() {
        if encoding.offsets.is_some() {
            let location = format!("feature {column}");
            let texts = decode_strings(encoding)
                .ok_or_else(|| corrupt(&location, "its categories are truncated or overlap"))?;
            // These versions split names by character count instead of byte count, and dropped the trailing bytes.
            if version < [3, 4, 0] && !texts.iter().all(|text| text.is_ascii()) {
                let what = "categories that are not ASCII, which versions before 3.4 corrupt on save,";
                return Err(unsupported(format!("{what} in {location}")));
            }
            if !texts.is_empty() {
                input.kind = InputKind::Category(texts);
            }
        } else if !encoding.values.is_empty() {
            codes.push((
                column,
                encoding.values.iter().map(|value| *value as f64).collect(),
            ));
        }
    }
    let codes = Codes::from_categories(codes);
    Ok(Inputs { inputs, codes })
}

/// Decodes string categories; `None` if their offsets are invalid.
fn decode_strings(encoding: &Encoding) -> Option<Vec<String>> {
    let bytes: Vec<u8> = encoding.values.iter().map(|byte| *byte as u8).collect();
    // Overlapping strings could take much more memory than the file.
    let offsets = encoding
        .offsets
        .as_deref()
        .filter(|offsets| offsets.is_sorted())?;
    let texts = offsets.windows(2).map(|ends| {
        let text = bytes.get(ends[0] as usize..ends[1] as usize)?;
        Some(String::from_utf8_lossy(text).into_owned())
    });
    texts.collect()
}
