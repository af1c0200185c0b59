//! Whole clusters in one process: real stores, real connections on the loopback.

// Clippy does not treat test helpers as test code.
#![allow(clippy::unwrap_used)]

mod churn;
mod elections;
mod faults;
mod harness;
mod heartbeat;
mod kills;
mod leases;
mod logs;
mod membership;
mod numbers;
mod pressure;
mod proxy;
mod readmission;
mod reads;
mod slow_link;
mod snapshots;
mod verify;
mod writes;
