//! Access control tests on real nodes: every call with every role, and the operator workflow for securing a cluster.

mod documented;
mod encryption;
mod erasure;
mod files;
mod cascading_erasure;
mod join_tokens;
mod limits;
mod machines;
mod matrix;
mod model_pii;
mod operator;
mod payments;
mod people;
mod pii;
mod custom_jobs;
mod registration;
mod jwt;
mod fixture;
