//! Metadata written by the scikit-learn interface: its parameters and, up to version 1.7, the labels.

use serde::Deserialize;

use super::file::{Attributes, Model};
use super::json::Json;
use super::{corrupt, parse, unsupported};
use crate::error::Result;

/// The scikit-learn interface's metadata.
#[derive(Debug, Default)]
pub(super) struct Scikit {
    /// The number of rounds up to the best one.
    rounds: Option<usize>,
    metadata: Notes,
}

/// The part of its JSON object that matters here.
#[derive(Debug, Default, Deserialize)]
struct Notes {
    num_parallel_tree: Option<usize>,
    /// The number that stands for a missing one, if it is not NaN.
    missing: Option<f32>,
    #[serde(default)]
    classes_: Vec<Label>,
}

/// A label of a class.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Label {
    Text(String),
    Integer(i64),
    Number(f32),
    Bool(bool),
}

impl Scikit {
    /// Reads a file's attributes. Without the `scikit_learn` attribute, `Booster.predict` uses all rounds.
    ///
    /// # Errors
    /// [`crate::ImportError`] if an attribute is malformed or not supported.
    pub(super) fn read(attributes: Attributes) -> Result<Scikit> {
        let Some(metadata) = attributes.scikit_learn else {
            return Ok(Scikit::default());
        };
        let rounds = attributes.best_iteration.map(|best| match best.parse::<u32>() {
            Ok(best) => Ok(best as usize + 1),
            Err(error) => Err(corrupt("best_iteration", error.to_string())),
        });
        let metadata: Notes = parse("scikit_learn", Json::new(metadata.as_bytes()))?;
        if let Some(missing) = metadata.missing.filter(|missing| !missing.is_nan()) {
            return Err(unsupported(format!("{missing} as the missing value")));
        }
        let rounds = rounds.transpose()?;
        Ok(Scikit { rounds, metadata })
    }

    /// The number of trees used for prediction.
    ///
    /// # Errors
    /// [`crate::ImportError::Corrupt`] if the best round is not in the model.
    pub(super) fn trees(&self, model: &Model, outputs: usize) -> Result<usize> {
        let trees = model.trees.len();
        let Some(rounds) = self.rounds else {
            return Ok(trees);
        };
        let parallel = match &model.gbtree_model_param.num_parallel_tree {
            Some(parallel) => parallel.parse().ok(),
            None => self.metadata.num_parallel_tree,
        };
        let has_vector_leaves = model
            .trees
            .first()
            .is_some_and(|tree| tree.tree_param.size_leaf_vector > 1);
        let outputs = if has_vector_leaves { 1 } else { outputs };
        let used = rounds
            .checked_mul(outputs)
            .and_then(|used| used.checked_mul(parallel.unwrap_or(1)));
        used.filter(|used| *used <= trees)
            .ok_or_else(|| corrupt("best_iteration", format!("{trees} trees do not reach it")))
    }

    /// The output names.
    pub(super) fn outputs(&self, outputs: usize) -> Vec<String> {
        if outputs == 1 {
            return vec!["prediction".to_owned()];
        }
        if self.metadata.classes_.len() != outputs {
            return (0..outputs).map(|output| output.to_string()).collect();
        }
        let labels = self.metadata.classes_.iter().map(|label| match label {
            Label::Text(text) => text.clone(),
            Label::Integer(value) => value.to_string(),
            Label::Number(value) => value.to_string(),
            Label::Bool(value) => value.to_string(),
        });
        labels.collect()
    }
}
