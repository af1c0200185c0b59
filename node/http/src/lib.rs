//! The HTTP and gRPC transport: listeners, connections, admission control, request bodies, PII masking and the web UI.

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
pub mod server;
pub mod tls;
pub mod ui;

pub use admission::AdmissionControl;
pub use health::Health;
pub use server::{Audience, Ports, public_routes, serve, with_admission};
