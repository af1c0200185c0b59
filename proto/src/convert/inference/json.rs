//! The HTTP binding: JSON followed by any binary tensor data. Also implements the KServe V1 protocol.

mod answer;
mod given;
mod instances;
mod messages;
mod request;
mod scalars;

pub use answer::infer_answer;
pub use instances::{predict_answer, predict_request};
pub use messages::{config, index, metadata, statistics};
pub use request::{infer_request, raw_request};
