//! The edges of each kind of definition. The graph and the required permissions are both derived from them.
//!
//! A permission on a service, dataset or deployment covers what is upstream of it, because its author was authorized for that.

use super::{Kind, Vertex};
use crate::access::Action::{Alter, Predict, Read, Write};
use crate::access::{Action, Object, ObjectKind};
use crate::catalog::FeatureService;
use crate::jobs::dataset::{DatasetSpec, Spine};
use crate::jobs::job::JobSpec;
use crate::jobs::pipeline::{Pipeline, PredictInput};
use crate::monitoring::monitor::Monitor;
use crate::registry::VersionSpec;
use crate::serving::deployment::{Deployment, Target};
use crate::serving::ensemble::Member;

/// A kind of object in the graph, and in permissions.
type Kinds = (Kind, ObjectKind);

const VIEW: Kinds = (Kind::View, ObjectKind::View);
const SERVICE: Kinds = (Kind::Service, ObjectKind::Service);
const DATASET: Kinds = (Kind::Dataset, ObjectKind::Dataset);
const MODEL: Kinds = (Kind::Model, ObjectKind::Model);
const DEPLOYMENT: Kinds = (Kind::Deployment, ObjectKind::Deployment);
const PIPELINE: Kinds = (Kind::Pipeline, ObjectKind::Pipeline);

/// A definition's use of another object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Edge {
    /// The object.
    pub target: Vertex,
    /// The permission for this use; `None` if the edge only records lineage.
    pub permission: Option<(Action, Object)>,
}

/// A definition that uses other objects.
pub trait Dependent {
    /// The objects that it names.
    fn edges(&self) -> Vec<Edge>;

    /// The permissions for all its edges.
    fn permissions(&self) -> Vec<(Action, Object)> {
        let edges = self.edges().into_iter();
        edges.filter_map(|edge| edge.permission).collect()
    }
}

impl Edge {
    fn new(action: Action, (kind, object): Kinds, name: &str) -> Self {
        Self {
            target: kind.named(name),
            permission: Some((action, Object::named(object, name))),
        }
    }

    fn lineage(target: Vertex) -> Self {
        Self {
            target,
            permission: None,
        }
    }

    /// The same use, of a part or version of the object.
    fn narrowed(self, target: Vertex) -> Self {
        Self { target, ..self }
    }
}

impl From<&Member> for Vertex {
    fn from(member: &Member) -> Self {
        match &member.target {
            Target::Alias(alias) => Kind::Alias.named(&format!("{}@{alias}", member.model)),
            Target::Version(version) => Kind::Model.at(&member.model, *version),
        }
    }
}

impl Dependent for FeatureService {
    fn edges(&self) -> Vec<Edge> {
        let selections = self.views.iter();
        selections.map(|it| Edge::new(Read, VIEW, &it.view)).collect()
    }
}

impl Dependent for Spine {
    fn edges(&self) -> Vec<Edge> {
        match self {
            Self::View { view, .. } => vec![Edge::new(Read, VIEW, view)],
            Self::Grid(grid) => vec![Edge::new(Read, VIEW, &grid.view)],
            Self::Served { deployment, .. } => vec![Edge::new(Read, DEPLOYMENT, deployment)],
            // A file is authorized by the objects that own its chunks.
            Self::File { .. } => Vec::new(),
        }
    }
}

impl Dependent for DatasetSpec {
    fn edges(&self) -> Vec<Edge> {
        let mut edges = vec![Edge::new(Read, SERVICE, &self.service)];
        edges.extend(self.spine.edges());
        named(edges)
    }
}

impl Dependent for VersionSpec {
    fn edges(&self) -> Vec<Edge> {
        // A model receives its service's features and can expose them in its output.
        let service = self.service.iter().map(|name| Edge::new(Read, SERVICE, name));
        let dataset = self.lineage.dataset.iter();
        let dataset = dataset.map(|(name, version)| Edge::lineage(Kind::Dataset.at(name, *version)));
        service.chain(dataset).collect()
    }
}

impl Dependent for PredictInput {
    fn edges(&self) -> Vec<Edge> {
        match self {
            Self::Entities(view) => vec![Edge::new(Read, VIEW, view)],
            Self::Grid(dataset) => vec![Edge::new(Read, DATASET, dataset)],
            Self::Replay(_) => Vec::new(),
        }
    }
}

impl Dependent for JobSpec {
    fn edges(&self) -> Vec<Edge> {
        if let Some(build) = &self.build {
            return [vec![Edge::new(Write, DATASET, &self.dataset)], build.spec.edges()].concat();
        }
        let version = Kind::Dataset.at(&self.dataset, self.dataset_version);
        let mut edges = vec![Edge::new(Read, DATASET, &self.dataset).narrowed(version)];
        if let Some(batch) = &self.batch {
            edges.push(Edge::new(Predict, DEPLOYMENT, &batch.deployment));
            edges.push(Edge::lineage(Kind::Model.at(&self.model, batch.version)));
            edges.extend(batch.input.iter().flat_map(Dependent::edges));
            if let Some(replay) = &batch.replay {
                edges.push(Edge::new(Read, DEPLOYMENT, &batch.deployment));
                edges.extend(replay.views.iter().map(|view| Edge::new(Read, VIEW, view)));
            }
        } else {
            edges.push(Edge::new(Write, MODEL, &self.model));
            if self.alias.is_some() {
                edges.push(Edge::new(Alter, MODEL, &self.model));
            }
        }
        named(edges)
    }
}

impl Dependent for Pipeline {
    fn edges(&self) -> Vec<Edge> {
        let mut edges = vec![
            Edge::new(Write, DATASET, &self.dataset),
            Edge::new(Alter, MODEL, &self.model),
        ];
        if let Some(deployment) = &self.deployment {
            edges.push(Edge::new(Read, DEPLOYMENT, deployment));
        }
        if let Some(predict) = &self.predict {
            edges.push(Edge::new(Predict, DEPLOYMENT, &predict.deployment));
            edges.extend(predict.input.edges());
            edges.push(Edge::new(Write, VIEW, &predict.into));
            if self.is_replay() {
                edges.push(Edge::new(Read, DEPLOYMENT, &predict.deployment));
            }
        }
        named(edges)
    }
}

impl Pipeline {
    /// The dataset whose newest specification each run computes again, if any.
    pub fn template(&self) -> Option<&str> {
        match self.predict.as_ref().map(|predict| &predict.input) {
            None => Some(&self.dataset),
            Some(PredictInput::Grid(dataset)) => Some(dataset),
            Some(PredictInput::Entities(_) | PredictInput::Replay(_)) => None,
        }
    }

    /// The permissions of a run, given the specification of [`Self::template`]. It reads new rows, which a permission on that dataset
    /// does not cover.
    pub fn run_permissions(&self, template: Option<&DatasetSpec>) -> Vec<(Action, Object)> {
        let mut permissions = self.permissions();
        match (template, &self.predict) {
            (Some(spec), None) => permissions.extend(spec.permissions()),
            (Some(spec), Some(_)) => permissions.extend(spec.spine.permissions()),
            (None, _) => {}
        }
        if self.run.is_some() {
            let project = crate::access::project::project_of(&self.name);
            permissions.push((Action::Run, Object::in_project(ObjectKind::Job, project)));
        }
        permissions
    }
}

impl Deployment {
    /// Its primary model, those of its ensemble, and its fallback.
    pub fn declared_members(&self) -> Vec<Member> {
        let mut members = vec![self.primary()];
        if let Some(ensemble) = &self.ensemble {
            members.extend(ensemble.members().into_iter().map(|(_, member)| member.clone()));
            members.extend(ensemble.fallback_member().cloned());
        }
        members
    }
}

impl Dependent for Deployment {
    fn edges(&self) -> Vec<Edge> {
        let model = |member: &Member| Edge::new(Read, MODEL, &member.model).narrowed(member.into());
        let mut edges: Vec<Edge> = self.declared_members().iter().map(model).collect();
        let service = self.ensemble.as_ref().and_then(|it| it.service.as_ref());
        edges.extend(service.map(|name| Edge::new(Read, SERVICE, name)));
        edges.extend(
            self.rules_reference()
                .map(|it| Edge::new(Read, SERVICE, it.name).narrowed(it.into())),
        );
        for search in self.retrieval.iter().flat_map(|it| it.searches()) {
            let column = Vertex::column(&search.view, &search.column);
            edges.push(Edge::new(Read, VIEW, &search.view).narrowed(column));
        }
        edges
    }
}

impl Dependent for Monitor {
    fn edges(&self) -> Vec<Edge> {
        let mut edges = vec![Edge::new(Alter, DEPLOYMENT, &self.deployment)];
        // Its alerts start the pipeline.
        edges.extend(self.pipeline.iter().map(|name| Edge::new(Write, PIPELINE, name)));
        edges
    }
}

/// Removes the edges of unused fields.
fn named(mut edges: Vec<Edge>) -> Vec<Edge> {
    edges.retain(|edge| !edge.target.name.is_empty());
    edges
}
