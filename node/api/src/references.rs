//! The objects that findings, alerts and the dependency graph refer to, as permissions see them.

use covey_proto::access::names::kind_of;
use covey_state::access::ObjectKind;
use covey_state::access::project::SEPARATOR;
use covey_state::governance::graph::{Kind, Vertex};

/// The object in `KIND/NAME`; `None` for a part of the cluster, such as a node.
pub(crate) fn of_subject(subject: &str) -> Option<(ObjectKind, &str)> {
    match subject.split_once('/')? {
        ("namespace", name) => Some((ObjectKind::Namespace, name)),
        ("project", name) => Some((ObjectKind::Project, name)),
        (word, name) => Some((kind_of(word)?, name)),
    }
}

/// The object whose permissions cover a vertex.
pub(crate) fn of_vertex(vertex: &Vertex) -> (ObjectKind, &str) {
    let name = vertex.name.as_str();
    let before = |separator: char| name.rsplit_once(separator).map_or(name, |(owner, _)| owner);
    match vertex.kind {
        Kind::Namespace => (ObjectKind::Namespace, name),
        Kind::Project => (ObjectKind::Project, name),
        Kind::Entity => (ObjectKind::Entity, name),
        Kind::View | Kind::Source => (ObjectKind::View, name),
        Kind::Column => (ObjectKind::View, before(SEPARATOR)),
        Kind::Service | Kind::Revision => (ObjectKind::Service, name),
        Kind::Dataset => (ObjectKind::Dataset, name),
        Kind::Job => (ObjectKind::Job, name),
        Kind::Model => (ObjectKind::Model, name),
        Kind::Alias => (ObjectKind::Model, before('@')),
        Kind::Pipeline => (ObjectKind::Pipeline, name),
        Kind::Deployment | Kind::Monitor => (ObjectKind::Deployment, name),
    }
}
