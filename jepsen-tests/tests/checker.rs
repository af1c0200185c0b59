//! Tests the checker on histories with known verdicts: generated from correct objects, then corrupted, and compared with other
//! checkers.

#![allow(
    clippy::unwrap_used,
    reason = "a test that finds something else than it expects fails"
)]

mod generated;
mod laws;
mod second_opinion;
mod spoilt;
