//! A trained model: a self-describing artifact of plain data, and the same made ready to predict.
//!
//! The artifact's bytes are JSON with the fields in the order of their declaration, maps sorted, and floats
//! in their shortest form that reads back to the same bits. So equal models have equal bytes and equal
//! digests.
//!
//! Invariants: an artifact that was loaded is consistent (`check`), so predicting from it cannot panic; every
//! number in it is finite; `predict` refuses a frame that does not match the signature and names the column.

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

/// Everything a model is, as plain data.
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
    /// What its predictions mean.
    pub output: Output,
    /// From features to design columns.
    pub preprocessor: Preprocessor,
    /// What was learnt, in terms of the design columns.
    pub parameters: Parameters,
    /// What training reported, by name: rows, losses, iterations.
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

    /// Reads canonical bytes and checks what they say.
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

    /// The categorical features of which not every category is told apart, and how many are.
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

    /// Refuses an artifact whose parts contradict each other.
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
            let reason = format!("the parameters do not give a {:?}", self.output);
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

/// What a model answers for some rows.
#[derive(Debug, Clone, PartialEq)]
pub struct Answers {
    /// One number per row.
    pub predictions: Vec<f64>,
    /// The probabilities of all classes, row by row, if the model tells more than two apart, or classes with names.
    pub shares: Vec<f64>,
}

impl Answers {
    /// From the probability of the second of two classes, from so many shares for each row, or from one number.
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
    /// Makes an artifact ready.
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

    /// The plain data.
    pub fn artifact(&self) -> &Artifact {
        &self.artifact
    }

    /// The names of the classes, if they have any, or if the model tells more than two apart: then their numbers.
    pub fn classes(&self) -> &[String] {
        &self.classes
    }

    /// Predicts every row of a frame: a probability, a number, a cluster or a class, as `output` says.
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

/// The digest of some bytes, as 64 hexadecimal digits.
pub fn sha256_hex(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}
