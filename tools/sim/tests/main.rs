//! The integration tests of this crate, linked as one binary.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod seeds;
mod streams;
mod traffic;
