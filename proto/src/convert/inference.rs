//! The Open Inference Protocol: converts request tensors to columns, and predictions to tensors.
//!
//! The same types serve gRPC ([`crate::inference`]) and HTTP ([`json`]).

pub mod client;
pub mod computed;
pub mod datatype;
mod elements;
pub mod error;
pub mod json;
pub mod model;
pub mod outputs;
pub mod parameters;
pub mod repository;
pub mod request;
pub mod response;
mod tensor;
