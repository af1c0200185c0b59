//! The model registry: versions, aliases, imports, and the scorers that run stored models.

pub mod comparison;
pub mod external;
pub mod import;
pub mod inputs;
pub mod python;
pub mod readers;
pub mod registry;
pub mod scorer;
mod scores;
pub mod verification;
