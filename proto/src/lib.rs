//! The wire: types and services generated from the `.proto` files, and the only conversions between them and the domain.
//!
//! Nothing else in the workspace sees wire types beside domain types. Invariant: a domain value survives the conversion to the
//! wire and back; a wire value without an equivalent in the domain is refused with the path of the field.

pub mod access;
pub mod connect;
pub mod convert;
pub mod details;
pub mod flight;
pub mod json;
pub mod metadata;
pub mod openapi;

/// The default port for clients; the port for peers is the next one.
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

/// Calls between nodes for everything but consensus.
pub mod node {
    /// Version 1.
    #[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
    pub mod v1 {
        tonic::include_proto!("covey.node.v1");
    }
}

/// Calls between nodes for consensus.
pub mod peer {
    /// Version 1.
    #[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
    pub mod v1 {
        tonic::include_proto!("covey.peer.v1");
    }
}

/// The part of etcd's interface that the consensus benchmark speaks.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
pub mod etcd {
    tonic::include_proto!("etcdserverpb");
}

/// Every message and service above as an encoded `FileDescriptorSet`, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/covey_descriptor.bin"));

include!(concat!(env!("OUT_DIR"), "/services.rs"));
