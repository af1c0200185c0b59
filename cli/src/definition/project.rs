//! YAML definitions of projects and shares. They are normalized, so that a definition compares equal to the stored object.

use std::collections::BTreeSet;

use covey_proto::v1;
use covey_state::namespace::DEFAULT_NAMESPACE;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::source::empty_is_default;

/// `kind: Project`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ProjectDefinition {
    #[serde(rename = "kind")]
    _kind: IgnoredAny,
    name: String,
    #[serde(default, deserialize_with = "empty_is_default")]
    description: String,
    namespace: Option<String>,
    #[serde(default, deserialize_with = "empty_is_default")]
    locations: Vec<String>,
}

/// `kind: Share`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ShareDefinition {
    #[serde(rename = "kind")]
    _kind: IgnoredAny,
    view: String,
    projects: Vec<String>,
}

impl From<ProjectDefinition> for v1::Project {
    fn from(project: ProjectDefinition) -> Self {
        let namespace = project.namespace.filter(|name| !name.is_empty());
        Self {
            name: project.name,
            description: project.description,
            namespace: namespace.unwrap_or_else(|| DEFAULT_NAMESPACE.to_owned()),
            locations: project.locations,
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
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::{Object, parse};

    #[test]
    fn project_and_share_are_normalized_like_the_stored_ones() {
        let text = "kind: Project\nname: risk\n---\nkind: Share\nview: cards\nprojects: [web, ads, web]\n";
        let objects = parse(Path::new("f"), text).unwrap();
        let [Object::Project(project), Object::Share(share)] = &objects[..] else {
            panic!("{objects:?}")
        };
        assert_eq!(project.namespace, "default");
        assert_eq!(share.projects, ["ads", "web"]);
    }
}
