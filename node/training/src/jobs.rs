//! The course of a training job on its coordinator, from the claim to the registered model.

pub(crate) mod checkpoint;
pub(crate) mod claim;
pub(crate) mod coordinator;
pub(crate) mod finish;
pub(crate) mod free_text;
pub(crate) mod options;
pub(crate) mod progress;
pub(crate) mod reporting;
pub(crate) mod runner;
pub(crate) mod settings;
pub(crate) mod tuning;
