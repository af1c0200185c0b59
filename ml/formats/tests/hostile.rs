//! Corrupt and malicious files of every format are rejected within a second and 64 MiB, and accepted files can score rows.
//!
//! `fuzz` mutates the committed models for one second per format, or longer with `make fuzz SECONDS=600`. `corruption` covers
//! accidental corruption, and `bombs` covers small files that expand enormously.

mod bombs;
mod corruption;
mod fuzz;
