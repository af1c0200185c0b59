//! Who may do what, on real nodes: every call with every role, and the way of an operator from an open cluster to a guarded one.

#![allow(
    clippy::unwrap_used,
    reason = "a test that finds something else than it expects fails"
)]

mod documented;
mod encrypted;
mod erased;
mod forgotten;
mod invited;
mod limits;
mod machines;
mod matrix;
#[path = "../support/nodes.rs"]
mod nodes;
mod operator;
mod people;
mod personal;
mod programs;
mod registration;
mod statements;
mod world;
