//! Projects and shares.

use covey_state::Timestamp;
use covey_state::namespace::DEFAULT_NAMESPACE;
use covey_state::project::{Project, ProjectCommand, Share};

use super::non_empty;
use crate::v1;

/// Ignores `created_at_micros`, which is output only.
impl From<v1::Project> for Project {
    fn from(project: v1::Project) -> Self {
        Self {
            name: project.name,
            description: project.description,
            namespace: non_empty(project.namespace).unwrap_or_else(|| DEFAULT_NAMESPACE.to_owned()),
            locations: project.locations,
            created_at: Timestamp::default(),
        }
    }
}

impl From<Project> for v1::Project {
    fn from(project: Project) -> Self {
        Self {
            name: project.name,
            description: project.description,
            namespace: project.namespace,
            locations: project.locations,
            created_at_micros: project.created_at.micros(),
        }
    }
}

impl From<v1::Project> for ProjectCommand {
    fn from(project: v1::Project) -> Self {
        Self::Put(Box::new(project.into()))
    }
}

impl From<v1::Share> for ProjectCommand {
    fn from(share: v1::Share) -> Self {
        Self::Share(share.view, share.projects.into_iter().collect())
    }
}

impl From<Share> for v1::Share {
    fn from(share: Share) -> Self {
        Self {
            view: share.view,
            projects: share.projects.into_iter().collect(),
        }
    }
}
