//! The client side of the CLI: subcommands, the demo and the benchmarks. They use the public API like any other client and make
//! no decisions for the cluster.
//!
//! Exit codes: 0 success, 1 rejected or failed, 2 usage error, 3 temporarily unavailable. Results go to stdout, notices and
//! progress to stderr. Every error ends with a hint.

pub mod access;
pub mod clear_text;
pub mod residency;
pub mod suppression_list;
mod takeover;

mod cell;
mod commands;
mod consistency;
mod contexts;
mod curve;
mod metrics;
mod session;

pub use commands::ClientCommand;
