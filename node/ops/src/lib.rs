//! Operator services: alerts, diagnostics, cost reports and data erasure.

pub mod alerts;
pub mod cost;
pub mod doctor;
pub mod erasure;
