//! Built-in roles. They ship with the release instead of being stored in the state.

use std::sync::LazyLock;

use super::{Action, Grant, Limits, Object, ObjectKind, Role};
use crate::machine::version::{ClusterFeature, ClusterVersion};

/// The role with all permissions.
pub const ADMIN: &str = "admin";
/// The role of nodes and join tokens. It has no bindings.
pub const NODE: &str = "node";
/// The role for training models.
const SCIENTIST: &str = "scientist";
/// The role for reading the audit log, since cluster version 4.
const AUDITOR: &str = "auditor";
/// The role for erasing entities, since cluster version 4.
const ERASER: &str = "eraser";

static BUILT_IN: LazyLock<Vec<Role>> = LazyLock::new(|| [roles(), compliance_roles()].concat());

pub fn built_in() -> &'static [Role] {
    &BUILT_IN
}

/// Whether a cluster at this version has a built-in role with this name.
pub fn is_built_in(name: &str, version: ClusterVersion) -> bool {
    is_reserved(name) || version.supports(ClusterFeature::ProjectRoles) && matches!(name, AUDITOR | ERASER)
}

/// Whether no custom role can have this name. One with the name of a newer built-in role replaces that role.
pub fn is_reserved(name: &str) -> bool {
    !matches!(name, AUDITOR | ERASER) && built_in().iter().any(|role| role.name == name)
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

fn compliance_roles() -> Vec<Role> {
    use Action::{Describe, Erase, Read};
    use ObjectKind::{
        Access, Audit, Cluster, Dataset, Deployment, Entity, Model, Namespace, Project, Service, View,
    };
    // The definitions of jobs and pipelines can hold secrets.
    let catalog = || {
        grant(
            &[Describe],
            &[
                Cluster, Namespace, Entity, View, Service, Dataset, Model, Deployment, Project,
            ],
        )
    };
    vec![
        role(
            AUDITOR,
            "reads the audit log and access rules; reads no data",
            [grant(&[Read], &[Audit]), grant(&[Describe], &[Access]), catalog()],
        ),
        role(
            ERASER,
            "erases entities; reads no data and changes no definitions",
            [grant(&[Erase], &[Entity]), catalog()],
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
