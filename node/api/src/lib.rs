//! Covey's gRPC services and Arrow Flight. Handlers convert messages and call the service crates.

pub mod access;
pub mod alerting;
pub mod cluster;
mod conversion;
pub mod definitions;
mod delegation;
mod dependencies;
pub mod dry_run;
pub mod features;
pub mod flight;
mod impact;
mod locations;
pub mod monitoring;
pub mod node_peer;
mod outputs;
pub mod projects;
mod quality;
mod recommend;
mod references;
pub mod registry;
pub mod routes;
mod schemas;
pub mod serving;
mod settings;
pub mod sources;
pub mod tracking;
pub mod training;
