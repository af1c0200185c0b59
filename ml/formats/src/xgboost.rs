//! Reads XGBoost's models, as `save_model` writes them since version 1.0: JSON or UBJSON.
//!
//! Predictions match `Booster.predict` of the version that wrote the file. If scikit-learn's interface wrote it after early
//! stopping, the rounds after the best one are left out, as `XGBModel.predict` does.

mod booster;
mod file;
mod input;
mod json;
mod linear;
mod objective;
mod scikit;
mod token;
mod tree;
mod ubjson;

use covey_ml::forest::Forest;
use covey_ml::forest::kernel::Kernel;
use serde::Deserialize;

use crate::error::{ImportError, Result};
use crate::model::{Format, ImportedModel, Scorer};
use file::{Booster, File};
use input::Inputs;
use json::Json;
use objective::Objective;
use scikit::Scikit;
use token::{DocumentError, Reader, Source, Token};
use ubjson::Ubjson;

pub(crate) use linear::Linear;

/// Maximum outputs, so that a tiny file cannot exhaust memory.
const OUTPUTS_MAX: u32 = 1 << 16;
/// Maximum columns, for the same reason.
const COLUMNS_MAX: u32 = 1 << 18;

/// Whether the content looks like an XGBoost model.
pub(crate) fn detect(bytes: &[u8]) -> bool {
    fn has_known_key<'a>(mut source: impl Source<'a>) -> std::result::Result<bool, DocumentError> {
        let object = source.token()? == Token::Object;
        Ok(object && matches!(source.token()?, Token::Text(key) if key == "learner" || key == "version"))
    }
    has_known_key(Json::new(bytes)).unwrap_or(false)
        || has_known_key(Ubjson::new(bytes)).unwrap_or(false)
        || is_legacy_binary(bytes)
}

/// Detects the legacy binary format, which versions before 2.1 wrote for other file extensions. The length-prefixed objective and
/// booster names follow 136 bytes of parameters.
fn is_legacy_binary(bytes: &[u8]) -> bool {
    let names = &bytes[bytes.len().min(136)..bytes.len().min(256)];
    ["gbtree", "gblinear", "dart"].iter().any(|booster| {
        let name = [&(booster.len() as u64).to_le_bytes(), booster.as_bytes()].concat();
        names.windows(name.len()).any(|part| part == name)
    })
}

pub(crate) fn read(bytes: &[u8]) -> Result<ImportedModel> {
    if is_legacy_binary(bytes) {
        return Err(unsupported(
            "the old binary format, which `save_model(\"model.json\")` replaces,",
        ));
    }
    let second = bytes.iter().filter(|byte| !byte.is_ascii_whitespace()).nth(1);
    let file = if second == Some(&b'"') {
        parse("JSON", Json::new(bytes))
    } else {
        parse("UBJSON", Ubjson::new(bytes))
    };
    let File { version, learner } = file?;
    if !(1..=3).contains(&version[0]) {
        return Err(unsupported(format!("the format of version {}", version[0])));
    }
    let parameters = &learner.learner_model_param;
    let outputs = parameters.num_class.max(parameters.num_target).max(1);
    limit("outputs", outputs, OUTPUTS_MAX)?;
    limit("columns", parameters.num_feature, COLUMNS_MAX)?;
    let objective = Objective::from_name(&learner.objective.name, version, outputs as usize)?;
    let base = objective.base(&parameters.base_score, outputs as usize)?;
    let Inputs { inputs, codes } = input::read(&learner, version)?;
    let scikit = Scikit::read(learner.attributes)?;
    let outputs = scikit.outputs(outputs as usize);
    let meaning = objective.meaning;
    let scorer = match learner.gradient_booster {
        Booster {
            name,
            model: Some(model),
            ..
        } if name == "gblinear" => {
            Scorer::Linear(Linear::read(model, inputs.len(), &base, objective.transform)?)
        }
        booster => {
            let forest = Forest {
                transform: objective.transform,
                ..booster::read(booster, version, inputs.len(), base, &scikit)?
            };
            match codes {
                None => Scorer::Forest(Kernel::new(forest)),
                Some(codes) => Scorer::CodedForest(codes, Kernel::new(forest)),
            }
        }
    };
    Ok(ImportedModel {
        format: Format::Xgboost,
        inputs,
        outputs,
        meaning,
        scorer,
    })
}

/// Deserializes a whole document. `location` names it in errors.
fn parse<'a, T: Deserialize<'a>>(location: &str, source: impl Source<'a>) -> Result<T> {
    let mut reader = Reader::new(source);
    let value = T::deserialize(&mut reader);
    value.map_err(|error| corrupt(format!("{location}, byte {}", reader.source.position()), error.0))
}

fn limit(what: &'static str, actual: u32, limit: u32) -> Result<()> {
    if actual <= limit {
        return Ok(());
    }
    let actual = actual.into();
    let limit = limit.into();
    Err(ImportError::Limit { what, actual, limit })
}

/// The error for a corrupt file.
fn corrupt(location: impl Into<String>, reason: impl Into<String>) -> ImportError {
    ImportError::Corrupt {
        format: Format::Xgboost.name(),
        place: location.into(),
        reason: reason.into(),
    }
}

/// The error for an unsupported feature.
fn unsupported(what: impl Into<String>) -> ImportError {
    ImportError::Unsupported {
        format: Format::Xgboost.name(),
        what: what.into(),
    }
}

/// Truncates a string for a message.
fn excerpt(text: &str) -> String {
    text.chars().take(40).collect()
}
