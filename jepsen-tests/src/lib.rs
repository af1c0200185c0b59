//! Injects real faults into real Covey processes, and checks every response that clients receive.
//!
//! The module [`checker`] can be used separately: it decides whether a history of operations on an object is linearizable, for
//! any [`checker::Model`]. The other modules belong to `covey-jepsen`, which uses only Covey's binary and its public API.

pub mod checker;
pub mod model;

pub mod analysis;
pub mod fault;
pub mod history;
pub mod workload;

pub mod bug;
pub mod evidence;
pub mod fleet;
pub mod run;

mod client;
mod divergence;
mod nemesis;
mod waiting;
