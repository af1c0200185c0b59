//! Who may do what, on real nodes: every call with every role, and the way of an operator from an open cluster to a guarded one.

#![allow(
    clippy::unwrap_used,
    reason = "a test that finds something else than it expects fails"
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
