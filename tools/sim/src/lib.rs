//! Deterministic simulation testing of Covey's guarantees.
//!
//! The production host, transport, committer, stores and state machine of several nodes run in one thread, and time, network,
//! disk and randomness come from one seed. Faults follow a [`Schedule`]; after every step the [`properties`] are checked, and at
//! the end all faults stop and the cluster must recover. [`streams`] is a second simulation, of the protocol above those groups.
//!
//! Invariant: a run depends only on its schedule, so the same schedule always gives the same trace.

pub mod event;
pub mod ledger;
pub mod properties;
pub mod run;
pub mod schedule;
pub mod shrink;
pub mod sim_time;
pub mod streams;
pub mod traffic;

mod disk;
mod entropy;
mod machine;
mod network;
mod node;
mod rng;
mod splits;
mod trace;
mod workload;
mod world;

pub use network::Weather;
pub use run::{Report, run};
pub use schedule::Schedule;
pub use workload::Tally;
pub use world::{Failure, Summary};
