//! The integration tests of this crate, linked as one binary.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod boosting;
mod classes;
mod comparison;
mod dependence;
mod drift;
mod forest_explain;
mod forest_kernel;
mod gate;
mod linear_explain;
mod models;
mod profile;
mod quality;
mod sampling;
mod search;
mod training;
