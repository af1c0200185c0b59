//! Access control tests on real nodes: every call with every role, and the operator workflow for securing a cluster.

mod documented;
mod encrypted;
mod erased;
mod files;
mod forgotten;
mod invited;
mod limits;
mod machines;
mod matrix;
mod model_pii;
mod operator;
mod payments;
mod people;
mod personal;
mod programs;
mod registration;
mod statements;
mod world;
