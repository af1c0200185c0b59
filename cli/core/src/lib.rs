//! Errors, output formatting and progress reporting shared by the CLI, the demo and the benchmarks.

pub mod error;
pub mod progress;
pub mod waiting;
pub mod clock;
pub mod output;
