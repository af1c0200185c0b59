//! Types and services generated from the `.proto` files, and conversions between them and domain types.
//!
//! Invariant: a domain value round-trips through its wire type; a wire value with no domain equivalent is rejected with the field
//! path.

pub mod access;
pub mod connect;
pub mod convert;
pub mod details;
pub mod diff;
pub mod flight;
pub mod json;
pub mod metadata;
pub mod online;
pub mod openapi;
pub mod retry;
mod thread_safe;
mod unary;

/// The default client port. The peer port is one higher.
pub const API_PORT: u16 = 7400;

/// Services and messages for clients.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
pub mod v1 {
    tonic::include_proto!("covey.v1");
}

/// The Open Inference Protocol, with the extensions of the Triton Inference Server.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
pub mod inference {
    tonic::include_proto!("inference");
}

/// Internode RPCs other than consensus.
pub mod node {
    /// Version 1.
    #[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
    pub mod v1 {
        tonic::include_proto!("covey.node.v1");
    }
}

/// Internode RPCs for consensus.
pub mod peer {
    /// Version 1.
    #[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
    pub mod v1 {
        tonic::include_proto!("covey.peer.v1");
    }
}

/// The subset of the etcd API used by the consensus benchmark.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
pub mod etcd {
    tonic::include_proto!("etcdserverpb");
}

/// Every message and service above as an encoded `FileDescriptorSet`, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/covey_descriptor.bin"));

include!(concat!(env!("OUT_DIR"), "/services.rs"));
