//! Operator services: alerts, cluster-wide metrics, diagnostics, cost reports, data erasure and garbage collection.

pub mod alerts;
pub mod cost;
pub mod doctor;
pub mod erasure;
pub mod garbage;
pub mod owners;
pub mod repair;
pub mod signals;
pub mod surplus;
