//! The integration tests of this crate, linked as one binary.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod access;
mod api;
mod backup;
mod cli;
mod cli_session;
mod client;
mod clients;
mod clock;
mod cluster;
mod compat;
mod durability;
mod encryption;
mod features;
mod files;
mod founding;
mod jobs;
mod memory;
mod mlflow;
mod moves;
mod new_addresses;
mod rebuild;
mod regions;
mod served;
mod serving;
mod tracking;
mod training;
mod verify;
