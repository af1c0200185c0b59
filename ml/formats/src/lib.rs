//! Imports models from other libraries, reproducing their predictions exactly.
//!
//! [`ImportedModel::read`] detects the format from the file's content. Unsupported features are rejected by name, never
//! approximated.
//!
//! [`write_lightgbm`] and [`write_onnx`] export Covey's tree models.
//!
//! Invariant: a file is read or rejected in time and memory proportional to its size, whatever sizes it declares.

mod catboost;
mod error;
mod explanation;
mod lightgbm;
mod model;
pub mod neural;
mod onnx;
mod pipeline;
mod xgboost;

pub use error::{ExportError, ImportError, Result};
pub use explanation::Explanation;
pub use lightgbm::write_lightgbm;
pub use model::{Format, ImportedModel, Input, InputKind, OutputSemantics, PredictionMatrix};
pub use onnx::write_onnx;
