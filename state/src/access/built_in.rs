//! Built-in roles. They ship with the release instead of being stored in the state, and their names are reserved.

use std::sync::LazyLock;

use super::{Action, Grant, Limits, Object, ObjectKind, Role};

/// The role with all permissions.
pub const ADMIN: &str = "admin";
/// The role of nodes and join tokens. It has no bindings.
pub const NODE: &str = "node";
/// The role for training models.
const SCIENTIST: &str = "scientist";

static BUILT_IN: LazyLock<Vec<Role>> = LazyLock::new(roles);

/// Returns the built-in roles.
pub fn built_in() -> &'static [Role] {
    &BUILT_IN
}

/// Whether a role is built in.
pub fn is_built_in(name: &str) -> bool {
    built_in().iter().any(|role| role.name == name)
}

/// Whether a job token may hold a permission. It gets the scientist's, except on jobs, so it cannot extend its own access.
pub(super) fn is_allowed_for_jobs(action: Action, object: &Object) -> bool {
    let scientist = built_in().iter().filter(|role| role.name == SCIENTIST);
    let mut grants = scientist.flat_map(|role| &role.grants);
    object.kind != ObjectKind::Job && grants.any(|grant| grant.permits(action, object))
}

fn roles() -> Vec<Role> {
    use Action::{Alter, Describe, Join, Predict, Read, Write};
    use ObjectKind::{
        Artifact, Cluster, Dataset, Deployment, Entity, Experiment, Job, Model, Namespace, Pipeline, Project,
        Service, View,
    };
    let declared = [
        Namespace, Entity, View, Service, Dataset, Model, Deployment, Job, Pipeline, Experiment, Project,
    ];
    vec![
        role(
            ADMIN,
            "everything, personal data and rights included",
            [grant(Action::ALL, ObjectKind::ALL)],
        ),
        role(
            "operator",
            "runs the cluster: nodes, placement, namespaces, upgrades; reads no data",
            [
                grant(&[Alter, Join], &[Cluster, Namespace]),
                grant(&[Describe], &declared),
                grant(&[Alter], &[Project]),
            ],
        ),
        role(
            "engineer",
            "declares, feeds and changes everything but the cluster and rights",
            [
                grant(&[Describe], &[Cluster, Project]),
                grant(&[Describe, Write], &[Namespace]),
                grant(
                    &[Describe, Read, Write, Predict, Alter],
                    &[
                        Entity, View, Service, Dataset, Artifact, Model, Deployment, Job, Pipeline,
                        Experiment,
                    ],
                ),
            ],
        ),
        role(
            SCIENTIST,
            "reads features, builds training sets, trains and registers models, predicts",
            [
                grant(&[Describe], &[Cluster, Namespace, Entity, Pipeline, Project]),
                grant(&[Describe, Read], &[View, Service]),
                grant(&[Describe, Read, Write], &[Dataset, Artifact, Model]),
                grant(&[Describe, Read, Predict], &[Deployment]),
                grant(&[Describe, Write, Alter], &[Job]),
                grant(&[Describe, Read, Write, Alter], &[Experiment]),
            ],
        ),
        role(
            "service",
            "an application: reads features and gets predictions",
            [grant(&[Read], &[Service]), grant(&[Predict], &[Deployment])],
        ),
        role(
            "viewer",
            "sees what is declared, its state and its reports; reads no data",
            [grant(&[Describe], &declared), grant(&[Describe], &[Cluster])],
        ),
        role(
            NODE,
            "takes part in the cluster as a node",
            [grant(&[Join], &[Cluster])],
        ),
    ]
}

fn role(name: &str, description: &str, grants: impl IntoIterator<Item = Grant>) -> Role {
    Role {
        name: name.to_owned(),
        description: description.to_owned(),
        grants: grants.into_iter().collect(),
        limits: Limits::default(),
    }
}

fn grant(actions: &[Action], kinds: &[ObjectKind]) -> Grant {
    Grant {
        actions: actions.iter().copied().collect(),
        kinds: kinds.iter().copied().collect(),
        names: vec!["*".to_owned()],
    }
}
