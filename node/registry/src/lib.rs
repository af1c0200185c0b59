//! The model registry: versions, aliases, imports, and the scorers that run stored models.

pub mod registry;
pub mod scorer;
pub mod external;
pub mod import;
