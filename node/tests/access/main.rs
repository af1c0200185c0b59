//! Access control tests on real nodes: every call with every role, and the operator workflow for securing a cluster.

#![allow(
    clippy::unwrap_used,
    reason = "a panic fails the test"
)]

mod documented;
mod encrypted;
mod erased;
mod files;
mod forgotten;
#[path = "../support/http.rs"]
mod http;
mod invited;
mod limits;
mod machines;
mod matrix;
mod model_pii;
#[path = "../support/nodes.rs"]
mod nodes;
mod operator;
mod payments;
mod people;
mod personal;
mod programs;
mod registration;
mod statements;
mod world;
