//! The HTTP binding: JSON followed by any binary tensor data. Also implements the KServe V1 protocol.

mod instances;
mod messages;
mod params;
mod request;
mod response;
mod scalars;

pub use instances::{predict_request, predict_response};
pub use messages::{config, index, metadata, statistics};
pub use request::{infer_request, raw_request};
pub use response::infer_response;
pub use scalars::without_nan;
