//! Ingestion from sources, and the dead letters of rows that could not be stored.
//!
//! For example, a source polls a directory, pushes the rows of each new file to its view, and then advances its checkpoint. The pushes are
//! idempotent, so a new leader can repeat them. A row that breaks a rule becomes a dead letter, which can be replayed later.

pub mod dead_letters;
pub mod sources;
