//! Failure injection at each durable step. Fail points are process-wide, so each test sets up a scenario, which serializes the
//! tests.

// Clippy does not treat test helpers as test code.
#![allow(clippy::unwrap_used)]

mod commit;
#[path = "../storage/data_dir.rs"]
#[allow(dead_code)] // The other test binary uses the rest.
mod data_dir;
mod encryption;
mod install;
mod kill;
mod rewrite;
#[path = "../storage/sample.rs"]
#[allow(dead_code)] // The other test binary uses the rest.
mod sample;
