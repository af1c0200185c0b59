//! Trained models: the self-describing artifact, and its loaded form for prediction.
//!
//! An artifact is canonical JSON: fields in declaration order, sorted maps, and floats in their shortest round-trip form. Equal
//! models therefore have equal bytes and digests.
//!
//! Invariants: an artifact that was loaded is consistent (`check`), so predicting from it cannot panic; every
//! number in it is finite; `predict` rejects a frame that does not match the signature and names the column.

mod compiled;
mod explain;
pub mod parameters;
pub mod tree;
mod trees;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::algorithm::{Algorithm, Output};
use crate::boosting::bins::ColumnBins;
use crate::clusters::centres::assign_clusters;
use crate::error::{Error, Result};
use crate::evaluation::classes::argmax;
use crate::feature::{FeatureSpec, check_features};
use crate::frame::Frame;
use crate::preprocess::Preprocessor;
use crate::preprocess::encode::Encoder;
use compiled::CompiledForest;
use parameters::Parameters;
use trees::CompiledTrees;

/// The format this crate writes, and the only one it reads.
pub const FORMAT_VERSION: u32 = 1;

/// A complete model as plain data.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Artifact {
    pub format_version: u32,
    /// How it was trained.
    pub algorithm: Algorithm,
    /// The signature: the columns it reads, in order.
    pub features: Vec<FeatureSpec>,
    /// The column it was trained to predict, if any.
    pub label: Option<String>,
    /// The kind of prediction.
    pub output: Output,
    /// Maps features to design columns.
    pub preprocessor: Preprocessor,
    /// The fitted parameters, in terms of the design columns.
    pub parameters: Parameters,
    /// Training metrics by name: rows, losses, iterations.
    pub metrics: BTreeMap<String, f64>,
}

impl Artifact {
    /// The canonical bytes.
    pub fn to_bytes(&self) -> Result<Vec<u8>> {
        self.check()?;
        let to_error = |error: serde_json::Error| Error::Artifact {
            what: "model",
            reason: error.to_string(),
        };
        serde_json::to_vec(self).map_err(to_error)
    }

    /// Parses and validates canonical bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Artifact> {
        #[derive(Deserialize)]
        struct Version {
            format_version: u32,
        }
        let to_error = |error: serde_json::Error| Error::Artifact {
            what: "model",
            reason: error.to_string(),
        };
        let version: Version = serde_json::from_slice(bytes).map_err(to_error)?;
        if version.format_version != FORMAT_VERSION {
            let reason = format!(
                "format version {} is not {FORMAT_VERSION}",
                version.format_version
            );
            return Err(Error::Artifact {
                what: "model",
                reason,
            });
        }
        let artifact: Artifact = serde_json::from_slice(bytes).map_err(to_error)?;
        artifact.check()?;
        Ok(artifact)
    }

    /// The categorical features whose vocabulary was truncated, with the number of categories retained.
    pub fn truncated_features(&self) -> Vec<(&str, usize)> {
        let Parameters::Grown(forest) = &self.parameters else {
            return self.preprocessor.truncated_features().collect();
        };
        let features = self.features.iter().zip(&forest.columns);
        let truncated = features.filter_map(|(feature, bins)| match bins {
            ColumnBins::Texts {
                names, others: true, ..
            } => Some((feature.name.as_str(), names.len())),
            ColumnBins::Texts { .. } | ColumnBins::Numbers(_) => None,
        });
        truncated.collect()
    }

    /// Checks that the artifact is internally consistent.
    pub fn check(&self) -> Result<()> {
        check_features(&self.features)?;
        self.algorithm.check()?;
        self.preprocessor.check()?;
        let fitted = self
            .preprocessor
            .features
            .iter()
            .map(|feature| (feature.name(), feature.kind()));
        if !fitted.eq(self.features.iter().map(|spec| (spec.name.as_str(), spec.kind))) {
            let reason = "the preprocessor was fitted to other features".to_owned();
            return Err(Error::Artifact {
                what: "model",
                reason,
            });
        }
        if self.parameters.output() != self.output || self.algorithm.output() != self.output {
            let reason = format!("the parameters do not match output kind {:?}", self.output);
            return Err(Error::Artifact {
                what: "model",
                reason,
            });
        }
        let names = self.algorithm.classes().len();
        let classes = self.parameters.classes();
        if names > 0 && names != classes {
            return Err(Error::Shape {
                what: "list of classes",
                expected: classes,
                actual: names,
            });
        }
        if !self.metrics.values().all(|value| value.is_finite()) {
            return Err(Error::NotFinite {
                what: "a training metric",
            });
        }
        if let Parameters::Grown(forest) = &self.parameters {
            forest.check(&self.features)?;
        }
        if let Parameters::Mixture(mixture) = &self.parameters {
            mixture.check(&self.preprocessor)?;
        }
        self.parameters.check(self.preprocessor.columns())
    }
}

/// A model ready to predict.
#[derive(Debug, Clone)]
pub struct Model {
    artifact: Artifact,
    encoder: Encoder,
    trees: Option<CompiledTrees>,
    forest: Option<CompiledForest>,
    classes: Vec<String>,
    /// The inputs that are read as missing, whatever a frame holds.
    masked: BTreeSet<String>,
}

/// A model's output for a batch of rows.
#[derive(Debug, Clone, PartialEq)]
pub struct ModelOutputs {
    /// One number per row.
    pub predictions: Vec<f64>,
    /// Row-major class probabilities, if the model has more than two classes or named classes.
    pub probabilities: Vec<f64>,
}

impl ModelOutputs {
    /// `values` holds one number per row without classes, the second class's probability with two, and all probabilities with
    /// more.
    fn new(values: Vec<f64>, classes: usize) -> ModelOutputs {
        let (predictions, probabilities) = match classes {
            0 => (values, Vec::new()),
            2 => {
                let probabilities = values
                    .iter()
                    .flat_map(|probability| [1.0 - probability, *probability])
                    .collect();
                (values, probabilities)
            }
            classes => {
                let class = |probabilities: &[f64]| argmax(probabilities) as f64;
                (values.chunks_exact(classes).map(class).collect(), values)
            }
        };
        ModelOutputs {
            predictions,
            probabilities,
        }
    }
}

impl Model {
    /// Validates an artifact and prepares it for prediction.
    pub fn new(artifact: Artifact) -> Result<Model> {
        artifact.check()?;
        let encoder = Encoder::new(&artifact.preprocessor);
        let trees = CompiledTrees::compile(&artifact.parameters, encoder.columns());
        let compiled = CompiledForest::compile(&artifact.parameters);
        let classes = match (&artifact.parameters, artifact.algorithm.classes()) {
            (Parameters::Grown(forest), []) if artifact.output == Output::Class => {
                let numbers = 0..forest.objective.classes();
                numbers.map(|class| class.to_string()).collect()
            }
            (_, names) => names.to_vec(),
        };
        Ok(Model {
            classes,
            artifact,
            encoder,
            trees,
            forest: compiled,
            masked: BTreeSet::new(),
        })
    }

    /// Makes predictions and explanations read the inputs that `is_masked` selects as missing, as they were in training.
    pub fn mask_inputs(&mut self, is_masked: impl Fn(&str) -> bool) {
        let names = self.artifact.features.iter().map(|feature| &feature.name);
        self.masked = names.filter(|name| is_masked(name)).cloned().collect();
    }

    /// A frame as the model reads it, if it has masked inputs.
    pub fn masked_frame(&self, frame: &Frame) -> Option<Frame> {
        (!self.masked.is_empty()).then(|| frame.with_nulls(&self.masked))
    }

    /// Loads canonical bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Model> {
        Model::new(Artifact::from_bytes(bytes)?)
    }

    /// The canonical bytes.
    pub fn to_bytes(&self) -> Result<Vec<u8>> {
        self.artifact.to_bytes()
    }

    /// The underlying artifact.
    pub fn artifact(&self) -> &Artifact {
        &self.artifact
    }

    /// The class names, if any. A multiclass model without names uses the class indices.
    pub fn classes(&self) -> &[String] {
        &self.classes
    }

    /// Predicts every row of a frame: a probability, a number, a cluster, a class or an anomaly score, depending on `output`.
    ///
    /// Columns are found by name; columns the signature does not name are ignored.
    pub fn predict(&self, frame: &Frame) -> Result<Vec<f64>> {
        self.predict_with_probabilities(frame)
            .map(|outputs| outputs.predictions)
    }

    /// Predicts every row of a frame, with the probabilities of all classes if there are more than two.
    pub fn predict_with_probabilities(&self, frame: &Frame) -> Result<ModelOutputs> {
        let masked = self.masked_frame(frame);
        let frame = masked.as_ref().unwrap_or(frame);
        if let Some(compiled) = &self.forest {
            let outputs = compiled.predict(&self.artifact.features, frame)?;
            return Ok(ModelOutputs::new(outputs, self.classes.len()));
        }
        if let Parameters::Mixture(mixture) = &self.artifact.parameters {
            return Ok(ModelOutputs::new(
                mixture.predict(&self.artifact.preprocessor, frame)?,
                0,
            ));
        }
        let design = self.encoder.encode(frame)?;
        if let Some(trees) = &self.trees {
            return Ok(ModelOutputs::new(trees.predict(&design), self.classes.len()));
        }
        let parameters = &self.artifact.parameters;
        if let Parameters::KMeans { centres } = parameters {
            return Ok(ModelOutputs::new(assign_clusters(centres, &design), 0));
        }
        let mut scratch = parameters.scratch(design.columns());
        let mut values = Vec::with_capacity(design.rows() * self.classes.len().max(1));
        for row in 0..design.rows() {
            let has_probabilities = parameters.probabilities(design.row(row), &mut scratch, &mut values);
            if !has_probabilities {
                values.push(parameters.predict(design.row(row), &mut scratch));
            }
        }
        Ok(ModelOutputs::new(values, self.classes.len()))
    }
}

/// The SHA-256 digest, as 64 hexadecimal digits.
pub fn sha256_hex(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}
