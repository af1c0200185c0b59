//! Test support: clusters of real node processes, a CLI runner, port allocation, simulated latency and a minimal HTTP client.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

pub mod binary;
pub mod disk;
pub mod distance;
pub mod http;
pub mod leader;
pub mod nodes;
pub mod ports;
pub mod process;
pub mod registry;
pub mod sample;
pub mod terminal;
