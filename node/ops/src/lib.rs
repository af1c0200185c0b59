//! Operator services: alerts, cluster-wide metrics, diagnostics, cost reports, data erasure and garbage collection.
//!
//! These services work across groups and nodes. A *signal* is a cluster-wide measurement, such as latency or a view's freshness, that
//! feeds both Prometheus and alert rules. For example, with a rule that limits latency to 50 ms, the control group's leader collects
//! the nodes' counters, raises an alert through the log when the limit is exceeded, and notifies the rule's receivers.

pub mod alerts;
pub mod cost;
pub mod doctor;
pub mod erasure;
pub mod event_order;
pub mod garbage;
pub mod owners;
pub mod repair;
pub mod signals;
pub mod surplus;
