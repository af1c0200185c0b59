//! The client side of the command line: the verbs, the demo and the benchmarks. They use the public API like any other client; no
//! decision of the cluster is made here.
//!
//! Exit codes: 0 done, 1 refused or failed, 2 wrong usage, 3 not available now. Results go to standard output, remarks
//! and progress to standard error; every error ends with what to do next.

pub mod access;
pub mod backup;
pub mod error;
pub mod output;

mod bench;
mod cell;
mod clock;
mod consistency;
mod contexts;
mod curve;
mod definition;
mod demo;
mod progress;
mod verbs;
mod waiting;

pub use verbs::Verb;
