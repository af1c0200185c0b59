//! Projects and shares.

use covey_state::Timestamp;
use covey_state::access::Limits;
use covey_state::access::project::{DEFAULT_NAMESPACE, Project, ProjectCommand, ProjectOrigin, Quota, Share};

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
            quota: project.quota.map(Quota::from).unwrap_or_default(),
            suppression_floor: None,
            origins: Vec::new(),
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
            quota: (!project.quota.is_none()).then(|| project.quota.into()),
        }
    }
}

impl From<v1::ProjectOrigin> for ProjectOrigin {
    fn from(origin: v1::ProjectOrigin) -> Self {
        Self {
            project: origin.project,
            floor: origin.suppression_floor.map(Timestamp::from_micros),
            restored_at: Timestamp::from_micros(origin.restored_at_micros),
        }
    }
}

impl From<ProjectOrigin> for v1::ProjectOrigin {
    fn from(origin: ProjectOrigin) -> Self {
        Self {
            project: origin.project,
            suppression_floor: origin.floor.map(Timestamp::micros),
            restored_at_micros: origin.restored_at.micros(),
        }
    }
}

impl From<v1::Quota> for Quota {
    fn from(quota: v1::Quota) -> Self {
        let some = |limit: u64| (limit > 0).then_some(limit);
        Self {
            limits: Limits {
                requests_per_second: some(quota.requests_per_second),
                bytes_per_second: some(quota.bytes_per_second),
                in_flight: some(quota.in_flight),
                stored_rows: some(quota.stored_rows),
            },
            running_jobs: some(quota.running_jobs),
        }
    }
}

impl From<Quota> for v1::Quota {
    fn from(Quota { limits, running_jobs }: Quota) -> Self {
        Self {
            requests_per_second: limits.requests_per_second.unwrap_or(0),
            bytes_per_second: limits.bytes_per_second.unwrap_or(0),
            in_flight: limits.in_flight.unwrap_or(0),
            stored_rows: limits.stored_rows.unwrap_or(0),
            running_jobs: running_jobs.unwrap_or(0),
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
            dependents: None,
        }
    }
}
