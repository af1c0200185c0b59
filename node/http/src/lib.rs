//! The HTTP and gRPC transport: listeners, connections, admission control, request bodies, PII masking and the web UI.

pub mod front;
pub mod connection;
mod intake;
pub mod idle;
mod inflate;
pub mod secured;
pub mod masked;
pub mod arrow_table;
pub mod body;
pub mod server;
pub mod page;
pub mod health;

pub use front::Gate;
pub use health::Health;
pub use server::{Audience, Ports, behind_front, public_routes, serve};
