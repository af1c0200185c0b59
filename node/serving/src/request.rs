//! The request path: validates and routes a prediction request, reads its features, scores it and builds the reply.

pub(crate) mod adapt;
pub(crate) mod column_access;
pub(crate) mod ensemble;
pub(crate) mod explanations;
pub(crate) mod failed_rows;
pub(crate) mod outcome;
pub(crate) mod outputs;
pub(crate) mod parameters;
pub(crate) mod pinned;
pub(crate) mod preparation;
pub(crate) mod query;
pub(crate) mod recommend;
pub(crate) mod request_schema;
pub(crate) mod route;
pub(crate) mod scoring;
pub(crate) mod staleness;
pub(crate) mod traffic;
pub(crate) mod validation;
pub(crate) mod vector_tensors;
