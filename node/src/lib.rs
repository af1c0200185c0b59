//! Assembles the service crates into a node and defines the `covey` command line. [`Server`] runs a node in the current process.

mod cli;
mod run;

pub use cli::main;
pub use covey_runtime::config::{Config, Options};
pub use run::{NewCluster, Server, StartMode};
