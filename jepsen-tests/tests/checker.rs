//! Tests the checker on histories with known verdicts: generated from correct objects, then corrupted, and compared with other
//! checkers.

mod generated;
mod laws;
mod second_opinion;
mod spoilt;
