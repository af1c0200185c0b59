//! The two ports of a node: one for clients (gRPC and HTTP), one for peers. Here each request gets its caller, its span and its
//! metrics.

mod arrow_table;
mod body;
mod connection;
mod front;
mod health;
mod idle;
mod inflate;
mod intake;
mod masked;
mod page;
mod secured;
mod server;

pub mod access;
pub mod alerting;
pub mod cluster;
pub mod definitions;
pub(crate) mod feast;
pub mod features;
pub(crate) mod flight;
pub(crate) mod inference;
pub(crate) mod mlflow;
pub mod monitoring;
pub mod registry;
pub mod serving;
pub mod sources;
pub mod tracking;
pub mod training;

pub use front::Gate;
pub use health::Health;
pub use server::{Audience, Ports, behind_front, public_routes, serve};
