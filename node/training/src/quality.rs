//! Scores a dataset with a model, and computes its metrics.

pub(crate) mod evaluate;
pub(crate) mod evaluation;
pub(crate) mod measurements;
pub(crate) mod scored_rows;
