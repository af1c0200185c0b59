//! Trained models: the self-describing artifact, and its loaded form for prediction.
//!
//! An artifact is canonical JSON: fields in declaration order, sorted maps, and floats in their shortest round-trip form. Equal
//! models therefore have equal bytes and digests.
//!
//! Invariants: an artifact that was loaded is consistent (`check`), so predicting from it cannot panic; every
//! number in it is finite; `predict` rejects a frame that does not match the signature and names the column.

mod explain;
mod grown;
pub mod parameters;
pub mod tree;
mod trees;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::algorithm::{Algorithm, Output};
use crate::boosting::bins::ColumnBins;
use crate::clusters::centres::places;
use crate::error::{Error, Result};
use crate::evaluation::classes::first_greatest;
use crate::feature::{FeatureSpec, check_features};
use crate::frame::Frame;
use crate::preprocess::Preprocessor;
use crate::preprocess::encode::Encoder;
use grown::Grown;
use parameters::Parameters;
use trees::Trees;

/// The format this crate writes, and the only one it reads.
pub const FORMAT_VERSION: u32 = 1;

/// A complete model as plain data.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Artifact {
    /// The format of this artifact.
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
        let failed = |error: serde_json::Error| Error::Artifact {
            what: "model",
            reason: error.to_string(),
        };
        serde_json::to_vec(self).map_err(failed)
    }

    /// Parses and validates canonical bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Artifact> {
        #[derive(Deserialize)]
        struct Version {
            format_version: u32,
        }
        let failed = |error: serde_json::Error| Error::Artifact {
            what: "model",
            reason: error.to_string(),
        };
        let version: Version = serde_json::from_slice(bytes).map_err(failed)?;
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
        let artifact: Artifact = serde_json::from_slice(bytes).map_err(failed)?;
        artifact.check()?;
        Ok(artifact)
    }

    /// The categorical features whose vocabulary was truncated, with the number of categories retained.
    pub fn cut_features(&self) -> Vec<(&str, usize)> {
        let Parameters::Grown(forest) = &self.parameters else {
            return self.preprocessor.cut_features().collect();
        };
        let features = self.features.iter().zip(&forest.columns);
        let cut = features.filter_map(|(feature, bins)| match bins {
            ColumnBins::Texts {
                names, others: true, ..
            } => Some((feature.name.as_str(), names.len())),
            ColumnBins::Texts { .. } | ColumnBins::Numbers(_) => None,
        });
        cut.collect()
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
        let (names, classes) = (self.algorithm.classes().len(), self.parameters.classes());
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
        self.parameters.check(self.preprocessor.columns())
    }
}

/// A model ready to predict.
#[derive(Debug, Clone)]
pub struct Model {
    artifact: Artifact,
    encoder: Encoder,
    trees: Option<Trees>,
    grown: Option<Grown>,
    classes: Vec<String>,
}

/// A model's output for a batch of rows.
#[derive(Debug, Clone, PartialEq)]
pub struct Answers {
    /// One number per row.
    pub predictions: Vec<f64>,
    /// Row-major class probabilities, if the model has more than two classes or named classes.
    pub shares: Vec<f64>,
}

impl Answers {
    /// `values` holds one number per row without classes, the second class's probability with two, and all probabilities with
    /// more.
    fn of(values: Vec<f64>, classes: usize) -> Answers {
        let (predictions, shares) = match classes {
            0 => (values, Vec::new()),
            2 => {
                let shares = values.iter().flat_map(|share| [1.0 - share, *share]).collect();
                (values, shares)
            }
            classes => {
                let class = |shares: &[f64]| first_greatest(shares) as f64;
                (values.chunks_exact(classes).map(class).collect(), values)
            }
        };
        Answers { predictions, shares }
    }
}

impl Model {
    /// Validates an artifact and prepares it for prediction.
    pub fn new(artifact: Artifact) -> Result<Model> {
        artifact.check()?;
        let encoder = Encoder::new(&artifact.preprocessor);
        let trees = Trees::of(&artifact.parameters, encoder.columns());
        let grown = Grown::of(&artifact.parameters);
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
            grown,
        })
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

    /// Predicts every row of a frame: a probability, a number, a cluster or a class, depending on `output`.
    ///
    /// Columns are found by name; columns the signature does not name are ignored.
    pub fn predict(&self, frame: &Frame) -> Result<Vec<f64>> {
        self.answer(frame).map(|answers| answers.predictions)
    }

    /// Predicts every row of a frame, with the probabilities of all classes if there are more than two.
    pub fn answer(&self, frame: &Frame) -> Result<Answers> {
        if let Some(grown) = &self.grown {
            let answers = grown.predict(&self.artifact.features, frame)?;
            return Ok(Answers::of(answers, self.classes.len()));
        }
        let design = self.encoder.encode(frame)?;
        if let Some(trees) = &self.trees {
            return Ok(Answers::of(trees.predict(&design), self.classes.len()));
        }
        let parameters = &self.artifact.parameters;
        if let Parameters::KMeans { centres } = parameters {
            return Ok(Answers::of(places(centres, &design), 0));
        }
        let mut scratch = parameters.scratch(design.columns());
        let mut values = Vec::with_capacity(design.rows() * self.classes.len().max(1));
        for row in 0..design.rows() {
            let has_shares = parameters.shares(design.row(row), &mut scratch, &mut values);
            if !has_shares {
                values.push(parameters.predict(design.row(row), &mut scratch));
            }
        }
        Ok(Answers::of(values, self.classes.len()))
    }
}

/// The SHA-256 digest, as 64 hexadecimal digits.
pub fn sha256_hex(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}
