//! Covey's gRPC services and Arrow Flight. Handlers convert messages and call the service crates.
//!
//! A request arrives here after admission control in `covey-http`, which attaches its `Caller`: the user, request ID and deadline. For
//! example, the handler of `Features.Push` converts the request's Arrow table to the view's column types, passes the rows to
//! `covey-features`, and replies with the accepted count and the rejected rows. Operations that span services, such as dry runs and
//! impact analysis, are also here.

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
mod replay;
pub mod routes;
mod schemas;
pub mod serving;
mod settings;
pub mod sources;
pub mod tracking;
pub mod training;
