//! Test support: clusters of real node processes, port allocation, simulated latency and a minimal HTTP client.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

pub mod binary;
pub mod distance;
pub mod http;
pub mod leader;
pub mod nodes;
pub mod ports;
pub mod sample;
