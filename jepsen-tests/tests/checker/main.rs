//! Tests the checker on histories with known verdicts: generated from correct objects, then corrupted, and compared with other
//! checkers.

#![allow(
    clippy::unwrap_used,
    reason = "a failed unwrap is a failed test"
)]

mod generated;
mod laws;
mod second_opinion;
mod spoilt;
