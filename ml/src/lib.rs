//! Models and their mathematics: preprocessing, exact distributed training, self-describing artifacts,
//! quality metrics, reference profiles and drift statistics.
//!
//! A `Frame` is a columnar batch of rows, and training runs in *rounds* over the partitions of a training set. For example, in a round
//! of a logistic regression, workers compute partial sums over their partitions, and the coordinator adds them in partition order and
//! advances one step. The result is the model's artifact and its *reference profile*: the histograms of the training data, against
//! which drift is measured.
//!
//! This crate is pure: no clock, environment, files, network or threads of its own, and no unseeded randomness; data come in as
//! `Frame`s and go out as plain values. The same input gives the same bytes on every node and, because transcendental functions
//! come from `libm` and sums are computed in a fixed order, on every machine. The exceptions (linfa's trees and Gaussian mixture) are
//! documented in `local`.
//!
//! Reading order: `frame`, `feature`, `preprocess`, `linear`, `logistic`, `algorithm`, `training`, `model`;
//! then `metrics`, `profile`, `drift`, `search`.

pub mod algorithm;
pub mod bayes;
pub mod boosting;
pub mod classes;
pub mod clusters;
pub mod comparison;
pub mod dependence;
mod dictionary;
pub mod drift;
pub mod error;
pub mod evaluation;
pub mod feature;
pub mod forest;
pub mod frame;
pub mod free_text;
pub mod linear;
pub mod local;
pub mod logistic;
pub mod metrics;
pub mod mixture;
pub mod model;
pub mod preprocess;
pub mod profile;
pub mod quality;
pub mod report;
pub mod sampling;
pub mod search;
pub mod sketch;
pub mod symmetric;
pub mod training;

pub use algorithm::{Algorithm, Output};
pub use drift::score::{DriftReport, FeatureDrift, Thresholds, Verdict, score};
pub use error::{Error, Result};
pub use feature::{FeatureKind, FeatureSpec};
pub use frame::strings::StringValues;
pub use frame::{Column, ColumnValues, Frame, ValueKind};
pub use model::{Artifact, Model, sha256_hex};
pub use profile::ReferenceProfile;
pub use profile::counts::ProfileCounts;
pub use training::task::{Partial, Task};
pub use training::trainer::{Progress, Trainer};
pub use training::{TrainedModel, TrainingSpec, train};
