//! Errors, output formatting and progress reporting shared by the CLI, the demo and the benchmarks.

pub mod clock;
pub mod error;
pub mod escape;
pub mod output;
pub mod progress;
pub mod waiting;
