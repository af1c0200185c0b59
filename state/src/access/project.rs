//! Projects: the owners of all named objects.
//!
//! The control group stores each project. Its objects are stored under qualified names, so keys, references and the dependency
//! graph need no project field. The project `default` always exists, and holds the objects with unqualified names.

mod name;
mod quota;

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::access::usage::UsageFlush;
use crate::id::Timestamp;

pub use self::name::{
    DEFAULT_PROJECT, LocalName, SEPARATOR, Scope, StoredName, local_name, project_of, qualify, split,
};
pub use self::quota::Quota;

/// The namespace that every cluster has from the start.
pub const DEFAULT_NAMESPACE: &str = "default";
/// Maximum number of projects, including deleted ones.
pub const PROJECTS_MAX: usize = 10_000;
/// Maximum number of locations per project.
pub const LOCATIONS_MAX: usize = 100;
/// Maximum number of [origins](Project::origins) per project.
pub const ORIGINS_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Project {
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub description: String,
    /// The namespace whose groups store its models, datasets, jobs, runs and prediction logs, and by default its entities. It
    /// cannot be changed.
    #[n(2)]
    pub namespace: String,
    /// The path and URL prefixes that its members may use in sources and exports without `alter cluster`.
    #[n(3)]
    pub locations: Vec<String>,
    #[n(4)]
    pub created_at: Timestamp,
    /// The limits that its callers share.
    #[n(5)]
    #[cbor(skip_if = "Quota::is_none")]
    #[serde(skip)]
    pub quota: Quota,
    /// If it reuses the name of a deleted project: the revision of the suppression list at its creation. Entries that have not
    /// changed since then do not apply to it.
    #[n(6)]
    #[serde(skip)]
    pub suppression_floor: Option<Timestamp>,
    /// If it was restored from a backup: the original project, followed by that one's origins. Snapshots of their suppression
    /// entries apply to its writes. They cannot be changed.
    #[n(7)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub origins: Vec<ProjectOrigin>,
}

/// A project from which another one was restored. Requires cluster version 4.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ProjectOrigin {
    /// Its name. It may no longer exist.
    #[n(0)]
    pub project: String,
    /// Its [`Project::suppression_floor`].
    #[n(1)]
    pub floor: Option<Timestamp>,
    /// The time of the restore, which identifies the snapshot of its entries.
    #[n(2)]
    pub restored_at: Timestamp,
}

/// Which project a view belongs to, if several have had the same name. Recorded since cluster version 4.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Succession {
    /// A deleted one. The view is deleted too, and its PII marks cover only the values that other projects have stored.
    #[n(0)]
    Predecessor,
    /// The current one, which has this [`Project::suppression_floor`].
    #[n(1)]
    Successor(#[n(0)] Timestamp),
}

/// The other projects that may read a feature view.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Share {
    #[n(0)]
    pub view: String,
    /// The view's entity, which their members may describe.
    #[n(1)]
    pub entity: String,
    /// The receiving projects; at least one.
    #[n(2)]
    pub projects: BTreeSet<String>,
}

/// A change to projects, shares or usage. It requires cluster version 3. All but usage are handled by the control group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum ProjectCommand {
    /// Creates or changes a project. Its creation time and suppression floor are set by the decision, and a change keeps its origins.
    #[n(0)]
    Put(#[n(0)] Box<Project>),
    /// Deletes a project that has nothing in the control group. The proposing node checks the other groups.
    #[n(1)]
    Delete(#[n(0)] String),
    /// Sets the projects that a view is shared with.
    #[n(2)]
    Share(#[n(0)] String, #[n(1)] BTreeSet<String>),
    /// Adds to the usage of views or models, in the group that stores them.
    #[n(3)]
    RecordUsage(#[n(0)] UsageFlush),
    /// Like [`Self::Share`], but leaves the dependents in the removed projects, which then fail. Requires cluster version 4.
    #[n(4)]
    Revoke(#[n(0)] String, #[n(1)] BTreeSet<String>),
}
