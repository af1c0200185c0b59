//! The HTTP and gRPC transport: listeners, connections, admission control, request bodies, PII masking and the web UI.

pub mod arrow_table;
pub mod body;
pub mod connection;
pub mod admission;
pub mod health;
pub mod idle;
mod inflate;
mod intake;
pub mod masking;
pub mod ui;
pub mod tls;
pub mod server;

pub use admission::AdmissionControl;
pub use health::Health;
pub use server::{Audience, Ports, with_admission, public_routes, serve};
