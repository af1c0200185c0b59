//! The permission table, with one row per public call. The rows of RPCs are generated from their options in the `.proto` files.
//!
//! A row covers the objects that the call acts on. The objects that a definition uses are its edges in the dependency graph
//! ([`covey_state::governance::graph::Dependent`]), which the service authorizes.

mod feast;
mod mlflow;

use covey_state::access::Action::{self, Alter, Describe, Predict, Read};
use covey_state::access::ObjectKind::{self, Cluster, Deployment, Model};

use super::names::Form;
use super::{AccessRequirement, Extent, PiiHandling, RequiredPermission, Trait};

include!(concat!(env!("OUT_DIR"), "/rules.rs"));

/// A call and its access rules.
pub(super) struct Row {
    pub(super) call: &'static str,
    pub(super) requirement: AccessRequirement,
    pub(super) traits: &'static [Trait],
    /// The form of the field `name` of a request message that several calls share.
    pub(super) request_name: Option<Form>,
}

/// Permission on the object named in this field, or on all objects in the cluster if it is empty.
const fn to(action: Action, kind: ObjectKind, name: &'static str) -> RequiredPermission {
    RequiredPermission {
        action,
        kind,
        name,
        when: "",
        extent: Extent::Cluster,
    }
}

/// Permission on all objects of a kind in the request's project, or on a kind that projects do not own.
const fn all(action: Action, kind: ObjectKind) -> RequiredPermission {
    to(action, kind, "").or(Extent::Project)
}

/// Permission on the object named in this field. If it names none, the service filters its response or checks the object itself.
const fn some(action: Action, kind: ObjectKind, name: &'static str) -> RequiredPermission {
    to(action, kind, name).or(Extent::Some)
}

/// A permission that the service checks, because it also accepts an alternative.
const fn by_service(action: Action, kind: ObjectKind) -> RequiredPermission {
    to(action, kind, "").or(Extent::ByService)
}

impl RequiredPermission {
    /// Sets the objects that it is required on if the request names none.
    const fn or(self, extent: Extent) -> Self {
        Self { extent, ..self }
    }
}

const fn row(call: &'static str, permissions: &'static [RequiredPermission]) -> Row {
    Row {
        requirement: AccessRequirement::Permissions(permissions),
        ..public(call)
    }
}

const fn public(call: &'static str) -> Row {
    Row {
        call,
        requirement: AccessRequirement::Public,
        traits: &[],
        request_name: None,
    }
}

const fn authenticated(call: &'static str) -> Row {
    Row {
        requirement: AccessRequirement::Authenticated,
        ..public(call)
    }
}

/// Every call.
pub(super) fn rows() -> impl Iterator<Item = &'static Row> {
    let tables = [RPCS, ROWS, mlflow::ROWS, feast::ROWS];
    tables.into_iter().flatten()
}

/// The standard gRPC services, and the HTTP routes of the node and of the inference protocols. Formatted manually.
#[rustfmt::skip]
const ROWS: &[Row] = &[
    public("grpc.health.v1.Health/Check"),
    public("grpc.health.v1.Health/List"),
    public("grpc.health.v1.Health/Watch"),
    public("grpc.reflection.v1.ServerReflection/ServerReflectionInfo"),
    public("grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo"),

    // Node pages. The web UI contains no cluster data; it makes the calls above with the viewer's permissions.
    public("page"),
    row("metrics", &[all(Describe, Cluster)]),

    // The names are parameters of the routes.
    public("v2"),
    public("v2/health/live"),
    public("v2/health/ready"),
    row("v2/models", &[some(Describe, Deployment, "")]),
    row("v2/models/stats", &[some(Describe, Deployment, "")]),
    row("v2/models/{model}", &[to(Describe, Deployment, "model")]),
    row("v2/models/{model}/ready", &[to(Describe, Deployment, "model")]),
    row("v2/models/{model}/config", &[to(Describe, Deployment, "model")]),
    row("v2/models/{model}/stats", &[to(Describe, Deployment, "model")]),
    row("v2/models/{model}/infer", &[to(Predict, Deployment, "model")]),
    row("v2/models/{model}/trace/setting", &[to(Describe, Deployment, "model")]),
    row("v2/repository/index", &[some(Describe, Deployment, "")]),
    row("v2/repository/models/{model}/load", &[to(Alter, Deployment, "model"), to(Read, Model, "model")]),
    row("v2/repository/models/{model}/unload", &[to(Alter, Deployment, "model")]),
    authenticated("v2/trace/setting"),
    authenticated("v2/logging"),
    authenticated("v2/systemsharedmemory/status"),
    authenticated("v2/systemsharedmemory/unregister"),
    authenticated("v2/systemsharedmemory/region/{region}/status"),
    authenticated("v2/systemsharedmemory/region/{region}/register"),
    authenticated("v2/systemsharedmemory/region/{region}/unregister"),
    authenticated("v2/cudasharedmemory/status"),
    authenticated("v2/cudasharedmemory/unregister"),
    authenticated("v2/cudasharedmemory/region/{region}/status"),
    authenticated("v2/cudasharedmemory/region/{region}/register"),
    authenticated("v2/cudasharedmemory/region/{region}/unregister"),
    row("v1/models", &[some(Describe, Deployment, "")]),
    // Checks readiness or predicts, depending on the method suffix after the name.
    row("v1/models/{call}", &[to(Predict, Deployment, "call")]),
    // MLflow's scoring protocol.
    row("deployments/{model}/invocations", &[to(Predict, Deployment, "model")]),
    row("deployments/{model}/ping", &[to(Describe, Deployment, "model")]),
    authenticated("v1/{*path}"),
    authenticated("v2/{*path}"),
];
