//! Model files of other libraries, read into models that answer exactly as their own library does.
//!
//! [`ImportedModel::read`] finds the format by the content of the file. What a format allows and this crate cannot compute is
//! refused by name; it is never computed in another way.
//!
//! [`write_lightgbm`] and [`write_onnx`] go the other way with trees of Covey.
//!
//! Invariant: a file is refused or read within time and memory proportional to its size, whatever it says of itself.

mod catboost;
mod error;
mod explanation;
mod lightgbm;
mod model;
mod onnx;
mod xgboost;

pub use error::{ExportError, ImportError, Result};
pub use explanation::Explanation;
pub use lightgbm::write_lightgbm;
pub use model::{Answers, Format, ImportedModel, Input, InputKind, Meaning};
pub use onnx::write_onnx;
