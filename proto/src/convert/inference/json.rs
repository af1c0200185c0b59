//! The HTTP binding: JSON followed by any binary tensor data. Also implements the KServe V1 protocol.

mod response;
mod params;
mod instances;
mod messages;
mod request;
mod scalars;

pub use response::infer_response;
pub use instances::{predict_response, predict_request};
pub use messages::{config, index, metadata, statistics};
pub use request::{infer_request, raw_request};
