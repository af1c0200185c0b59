//! Operator services: alerts, diagnostics, cost reports, data erasure and garbage collection.

pub mod alerts;
pub mod cost;
pub mod doctor;
pub mod erasure;
pub mod garbage;
