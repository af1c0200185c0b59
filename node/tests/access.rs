//! Access control tests on real nodes: every call with every role, and the operator workflow for securing a cluster.

mod administration;
mod cascading_erasure;
mod custom_jobs;
mod documented;
mod encryption;
mod erasure;
mod files;
mod fixture;
mod join_tokens;
mod jwt;
mod limits;
mod machines;
mod matrix;
mod model_pii;
mod operator;
mod payments;
mod people;
mod pii;
mod read_stream;
mod registration;
