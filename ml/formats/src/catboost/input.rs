//! The inputs of a CatBoost model, in the order of its training data.

use std::collections::BTreeMap;

use super::condition::missing_is_above;
use super::corrupt;
use super::file::{Features, InputOptions};
use crate::error::{ImportError, Result};
use crate::model::{Input, InputKind};

/// Maximum number of inputs.
const INPUTS_MAX: u64 = 1 << 18;

/// The inputs, and mappings from per-kind feature indices to them.
#[derive(Debug)]
pub(super) struct Inputs {
    pub all: Vec<Input>,
    /// Maps a float feature index to its input, and whether NaN is above every border.
    pub floats: BTreeMap<u32, (u32, bool)>,
    /// Maps a categorical feature index to its input.
    pub categories: BTreeMap<u32, u32>,
    /// The category that replaces a missing one.
    pub missing_category: Option<String>,
}

impl Inputs {
    /// Collects the inputs. The file may omit inputs that no tree uses.
    ///
    /// # Errors
    /// [`ImportError::Corrupt`] when two features share an input or an option does not fit them, [`ImportError::Limit`]
    /// when there are too many.
    pub(super) fn from_features(features: &Features, options: &InputOptions) -> Result<Inputs> {
        let mut known = BTreeMap::new();
        let mut add = |index: u32, names: [&Option<String>; 2], kind| {
            let name = names.into_iter().flatten().find(|name| !name.is_empty());
            let name = name.cloned();
            match known.insert(index, Input { name, kind }) {
                None => Ok(()),
                Some(_) => Err(corrupt(format!("input {index}"), "two features share this input")),
            }
        };
        let mut floats = BTreeMap::new();
        let mut categories = BTreeMap::new();
        for feature in features.float_features.iter().flatten() {
            let input = feature.flat_feature_index;
            floats.insert(feature.feature_index, (input, missing_is_above(feature)));
            add(
                input,
                [&feature.feature_id, &feature.feature_name],
                InputKind::Number,
            )?;
        }
        for feature in features.categorical_features.iter().flatten() {
            let input = feature.flat_feature_index;
            categories.insert(feature.feature_index, input);
            add(
                input,
                [&feature.feature_id, &feature.feature_name],
                InputKind::Text,
            )?;
        }
        for index in &options.integer_categories {
            let Some(input) = known.get_mut(index).filter(|input| input.kind == InputKind::Text) else {
                let reason = format!("input {index} is not categorical");
                return Err(corrupt("covey_inputs.integer_categories", reason));
            };
            input.kind = InputKind::Number;
        }
        let count = known.keys().last().map_or(0, |last| u64::from(*last) + 1);
        if count > INPUTS_MAX {
            return Err(ImportError::Limit {
                what: "inputs",
                actual: count,
                limit: INPUTS_MAX,
            });
        }
        let unused = || Input {
            name: None,
            kind: InputKind::Number,
        };
        let all = (0..count as u32).map(|index| known.remove(&index).unwrap_or_else(unused));
        Ok(Inputs {
            all: all.collect(),
            floats,
            categories,
            missing_category: options.missing_category.clone(),
        })
    }
}
