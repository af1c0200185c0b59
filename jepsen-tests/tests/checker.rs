//! Tests the checker on histories with known verdicts: generated from correct objects, then corrupted, and compared with other
//! checkers.

mod corrupted;
mod differential;
mod generated;
mod properties;
