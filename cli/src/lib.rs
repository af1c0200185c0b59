//! The client side of the command line: the verbs, the demo and the benchmarks. They use the public API like any other client; no
//! decision of the cluster is made here.
//!
//! Exit codes: 0 done, 1 refused or failed, 2 wrong usage, 3 not available now. Results go to standard output, remarks
//! and progress to standard error; every error ends with what to do next.

pub mod access;

mod cell;
mod consistency;
mod contexts;
mod curve;
mod definition;
mod verbs;

pub use verbs::Verb;
