//! Reads the dependency graph from all groups, for lineage, impact analysis and deletion.

use std::collections::{BTreeMap, BTreeSet};

use covey_auth::Visibility;
use covey_cluster::Consistency;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::catalog_sync::wait_for_propagation;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::access::ObjectKind;
use covey_state::governance::graph::{Graph, Kind, Vertex};
use covey_state::governance::lifecycle::{Deletion, LifecycleCommand};
use covey_state::jobs::dataset::Spine;
use covey_state::registry::VersionSpec;
use covey_state::{Command, GroupId, Record};

use crate::references::of_vertex;

/// The graph, with the signatures of its model versions.
#[derive(Debug, Default)]
pub(crate) struct Dependencies {
    pub(crate) graph: Graph,
    pub(crate) versions: BTreeMap<Vertex, VersionSpec>,
    /// The dataset versions that are computed from the rows of views, not from a prediction log.
    pub(crate) joined_datasets: BTreeSet<Vertex>,
}

impl Dependencies {
    /// Reads each group with linearizable consistency.
    pub(crate) async fn read(context: &Context, caller: &Caller) -> Result<Self, Failure> {
        context.groups.sync_catalog(caller).await?;
        let mut found = Self::default();
        let mut scans = vec![(GroupId::CONTROL, Graph::control_keys())];
        scans.extend(
            context
                .groups
                .data_groups()
                .map(|group| (group, Graph::data_keys())),
        );
        for (group, starts) in scans {
            for from in starts {
                let mut pages =
                    context
                        .groups
                        .pages(caller, group, from, same_kind, Consistency::Linearizable);
                while let Some(page) = pages.next().await? {
                    for (key, record) in page {
                        found.graph.add(&key, &record);
                        if let Record::Dataset(it) = &record
                            && !matches!(it.spec.spine, Spine::Served { .. })
                        {
                            found
                                .joined_datasets
                                .insert(Kind::Dataset.at(&it.spec.name, it.version));
                        }
                        if let Record::ModelVersion(it) = record {
                            found
                                .versions
                                .insert(Kind::Model.at(&it.model, it.number), it.spec);
                        }
                    }
                }
            }
        }
        // A replica keeps its version while the target fails to load, and after its alias is deleted.
        for deployment in covey_serving::list(context, caller, "").await? {
            let vertex = Kind::Deployment.named(&deployment.spec.unwrap_or_default().name);
            let loaded = deployment.replicas.iter().filter(|replica| replica.version > 0);
            found.graph.link(
                vertex,
                loaded.map(|replica| Kind::Model.at(&replica.model, replica.version)),
            );
        }
        Ok(found)
    }
}

/// Whether the caller may describe the object of a vertex.
pub(crate) fn is_visible(visibility: &Visibility, vertex: &Vertex) -> bool {
    let (kind, name) = of_vertex(vertex);
    visibility.describes(kind, name)
}

/// The visible edges that are upstream or downstream of an object; those of the request's project if `object` is empty.
pub(crate) async fn lineage(
    context: &Context,
    caller: &Caller,
    visibility: &Visibility,
    object: &str,
) -> Result<v1::GetLineageReply, Failure> {
    let graph = Dependencies::read(context, caller).await?.graph;
    let mut edges: Vec<_> = graph.edges().collect();
    edges.retain(|(dependent, dependency)| {
        is_visible(visibility, dependent) && is_visible(visibility, dependency)
    });
    if object.is_empty() {
        edges.retain(|(dependent, _)| match of_vertex(dependent) {
            (ObjectKind::Project, name) => caller.lists_all_projects() || name == caller.scope().project(),
            (kind, name) => visibility.covers(kind, name),
        });
    } else {
        if !object.contains('/') {
            return Err(Failure::invalid(
                "object",
                format!("`{object}` is not KIND/NAME, such as `view/{object}`"),
            ));
        }
        let vertex = graph
            .find(object)
            .filter(|vertex| is_visible(visibility, vertex))
            .ok_or_else(|| Failure::not_found("object", object))?;
        let upstream = graph.upstream(&vertex);
        let downstream = graph.downstream(&vertex);
        edges.retain(|(dependent, dependency)| {
            upstream.contains(*dependent) || downstream.contains(*dependency)
        });
    }
    edges.sort_unstable();
    let edges = edges
        .into_iter()
        .map(|(object, dependency)| v1::get_lineage_reply::Edge {
            object: object.to_string(),
            depends_on: dependency.to_string(),
        });
    Ok(v1::GetLineageReply {
        edges: edges.collect(),
    })
}

/// Deletes an object unless it has dependents.
pub(crate) async fn delete(context: &Context, caller: &Caller, deletion: Deletion) -> Result<(), Failure> {
    Dependencies::read(context, caller)
        .await?
        .graph
        .check_unused(&Vertex::from(&deletion))?;
    let group = match &deletion {
        Deletion::Dataset(name, _) | Deletion::Model(name, _) => context.groups.group_of_name(name),
        Deletion::Entity(_) | Deletion::View(_) => GroupId::CONTROL,
        Deletion::Namespace(name) => {
            let is_purged = |catalog: &ControlState| {
                let span = catalog.namespaces.get(name).map(|namespace| namespace.span);
                catalog
                    .deleted_views
                    .iter()
                    .all(|view| Some(view.span) != span || view.loads.is_empty())
            };
            context.control.wait_for(is_purged, caller.deadline).await?;
            GroupId::CONTROL
        }
    };
    let command = Command::Lifecycle(LifecycleCommand::Delete(deletion));
    let applied = context.groups.propose_unique(caller, group, command).await?;
    if group == GroupId::CONTROL {
        wait_for_propagation(context, caller, |catalog| catalog.index >= applied.position.index).await?;
    }
    Ok(())
}
