//! Where input comes from: addresses, buckets and named connections.

pub mod address;
pub mod bucket;
pub mod connection;
