//! The HTTP and gRPC transport: listeners, connections, admission control, request bodies, PII masking and the web UI.
//!
//! *Admission control* runs before every handler. For example, a push gets a deadline and one of a limited number of request slots, is
//! authenticated and checked against its caller's rate limit, and reserves memory before its message is decoded. If the node has no
//! free slot or memory, it rejects the push at once instead of queueing it.

pub mod admission;
pub mod arrow_table;
pub mod body;
pub mod connection;
pub mod health;
pub mod idle;
mod inflate;
mod intake;
pub mod masking;
pub mod online;
mod port_routes;
pub mod server;
pub mod tls;
pub mod ui;

pub use admission::AdmissionControl;
pub use health::Health;
pub use port_routes::PortRoutes;
pub use server::{Audience, Ports, public_routes, serve, with_admission};
