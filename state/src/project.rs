//! Projects: the owners of all named objects.
//!
//! The control group stores each project. Its objects are stored under qualified names, so keys, references and the dependency
//! graph need no project field. The project `default` always exists, and holds the objects with unqualified names.

mod name;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;

pub use self::name::{DEFAULT_PROJECT, SEPARATOR, Scope, local_name, project_of, qualify, split};

/// A project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Project {
    /// Unique name.
    #[n(0)]
    pub name: String,
    /// Human-readable description.
    #[n(1)]
    pub description: String,
    /// The namespace whose groups store its models, datasets, jobs, runs and prediction logs, and by default its entities. It
    /// cannot be changed.
    #[n(2)]
    pub namespace: String,
    /// The path and URL prefixes that its members may use in sources and exports without `alter cluster`.
    #[n(3)]
    pub locations: Vec<String>,
    /// When it was created.
    #[n(4)]
    pub created_at: Timestamp,
}
