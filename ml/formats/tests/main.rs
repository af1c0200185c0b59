//! The integration tests of this crate, linked as one binary.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod catboost_broken;
mod explained;
mod exported;
mod flights;
mod harness;
mod hostile;
mod lightgbm_broken;
mod onnx_rejections;
mod parity;
mod pipeline;
mod xgboost_broken;
