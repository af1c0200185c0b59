//! YAML definitions of projects and shares. They are normalized, so that a definition compares equal to the stored object.

use std::collections::BTreeSet;
use std::num::NonZeroU64;

use covey_proto::v1;
use covey_state::access::project::DEFAULT_NAMESPACE;
use schemars::JsonSchema;
use serde::Deserialize;

use super::access::limit;
use super::document::empty_is_default;

use crate::Kind;

/// `kind: Project`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ProjectDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
    name: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    description: String,
    namespace: Option<String>,
    #[serde(default, deserialize_with = "empty_is_default")]
    locations: Vec<String>,
    #[serde(default, deserialize_with = "empty_is_default")]
    quota: QuotaDefinition,
}

/// An omitted field means no limit.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct QuotaDefinition {
    requests_per_second: Option<NonZeroU64>,
    bytes_per_second: Option<NonZeroU64>,
    in_flight: Option<NonZeroU64>,
    stored_rows: Option<NonZeroU64>,
    running_jobs: Option<NonZeroU64>,
}

/// `kind: Share`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ShareDefinition {
    #[serde(rename = "kind")]
    _kind: Kind,
    view: String,
    projects: Vec<String>,
}

impl From<ProjectDefinition> for v1::Project {
    fn from(project: ProjectDefinition) -> Self {
        let namespace = project.namespace.filter(|name| !name.is_empty());
        let quota = v1::Quota {
            requests_per_second: limit(project.quota.requests_per_second),
            bytes_per_second: limit(project.quota.bytes_per_second),
            in_flight: limit(project.quota.in_flight),
            stored_rows: limit(project.quota.stored_rows),
            running_jobs: limit(project.quota.running_jobs),
        };
        Self {
            name: project.name,
            description: project.description,
            namespace: namespace.unwrap_or_else(|| DEFAULT_NAMESPACE.to_owned()),
            locations: project.locations,
            quota: Some(quota).filter(|it| *it != v1::Quota::default()),
            ..Self::default()
        }
    }
}

impl From<ShareDefinition> for v1::Share {
    fn from(share: ShareDefinition) -> Self {
        let projects: BTreeSet<String> = share.projects.into_iter().collect();
        Self {
            view: share.view,
            projects: projects.into_iter().collect(),
            dependents: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Object, parse_text};

    #[test]
    fn project_and_share_are_normalized_like_the_stored_ones() {
        let text = "kind: Project\nname: risk\n---\nkind: Share\nview: cards\nprojects: [web, ads, web]\n";
        let objects = parse_text(text).unwrap();
        let [Object::Project(project), Object::Share(share)] = &objects[..] else {
            panic!("{objects:?}")
        };
        assert_eq!(project.namespace, "default");
        assert_eq!(project.quota, None);
        assert_eq!(share.projects, ["ads", "web"]);
    }
}
