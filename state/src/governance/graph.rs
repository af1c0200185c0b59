//! The dependency graph, which lineage, impact analysis, deletion and authorization read.
//!
//! Invariant: edges are the references in replicated records, so the graph cannot disagree with them.

mod edges;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::access::project::project_of;
use crate::catalog::InstalledView;
use crate::catalog::revision::{ServiceRef, ServiceRevision};
use crate::catalog::window::Aggregate;
use crate::governance::lifecycle::Deletion;
use crate::jobs::dataset::DatasetManifest;
use crate::jobs::job::Job;
use crate::key::Key;
use crate::machine::rejection::Rejection;
use crate::record::Record;
use crate::serving::deployment::DeploymentRecord;

pub use self::edges::{Dependent, Edge};

/// Maximum number of dependents named in a rejection.
const NAMED_MAX: usize = 20;

/// The kind of an object, ordered from upstream to downstream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "the variants are the product's nouns")]
pub enum Kind {
    Namespace,
    Project,
    Entity,
    View,
    Source,
    Column,
    Service,
    Revision,
    Dataset,
    Job,
    Model,
    Alias,
    Pipeline,
    Deployment,
    Monitor,
}

/// An object in the graph, written `KIND/NAME` or `KIND/NAME@VERSION`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Vertex {
    pub kind: Kind,
    /// Its name. That of a column is `VIEW.COLUMN`, and that of an alias `MODEL@ALIAS`.
    pub name: String,
    /// The version of a revision, dataset or model; `None` for the object as a whole.
    pub version: Option<u64>,
}

/// The objects and their dependencies.
#[derive(Debug, Default)]
pub struct Graph {
    /// Maps each object to those that depend on it directly.
    dependents: BTreeMap<Vertex, BTreeSet<Vertex>>,
    /// The current names of each view's stored columns.
    columns: BTreeMap<String, Vec<String>>,
    /// The views of each stream.
    streams: BTreeMap<String, Vec<Vertex>>,
}

impl Kind {
    /// The object of this kind with a name.
    pub fn named(self, name: &str) -> Vertex {
        self.at(name, None)
    }

    /// A version of the object of this kind with a name.
    pub fn at(self, name: &str, version: impl Into<Option<u64>>) -> Vertex {
        Vertex {
            kind: self,
            name: name.to_owned(),
            version: version.into(),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

impl Vertex {
    /// A column of a view. The last dot separates the two, so those in the column's name are escaped.
    fn column(view: &str, column: &str) -> Self {
        let escaped = column.replace('%', "%25").replace('.', "%2E");
        Kind::Column.named(&format!("{view}.{escaped}"))
    }

    /// `NAME` or `NAME@VERSION`.
    pub fn label(&self) -> String {
        self.version
            .map_or_else(|| self.name.clone(), |version| format!("{}@{version}", self.name))
    }

    /// Whether `other` is this object, or one of its versions or revisions.
    fn covers(&self, other: &Self) -> bool {
        let is_kind = self.kind == other.kind || (self.kind, other.kind) == (Kind::Service, Kind::Revision);
        is_kind && self.name == other.name && (self.version.is_none() || self.version == other.version)
    }
}

/// The rejection of a change to an object that others depend on.
pub fn used_by(kind: &str, name: &str, mut dependents: Vec<String>, hint: &str) -> Rejection {
    if dependents.len() > NAMED_MAX {
        let others = dependents.split_off(NAMED_MAX).len();
        dependents.push(format!("and {others} more"));
    }
    Rejection::WrongState {
        kind: kind.to_owned(),
        name: name.to_owned(),
        state: format!("used by {}", dependents.join(", ")),
        hint: hint.to_owned(),
    }
}

/// The objects that a stored definition uses, with the revision that it has pinned in place of its service.
fn targets(edges: Vec<Edge>, pinned: Option<ServiceRef<'_>>) -> Vec<Vertex> {
    let target = |edge: Edge| match pinned {
        Some(revision) if edge.target.kind == Kind::Service => revision.into(),
        _ => edge.target,
    };
    edges.into_iter().map(target).collect()
}

impl fmt::Display for Vertex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind, self.label())
    }
}

impl From<&Deletion> for Vertex {
    fn from(deletion: &Deletion) -> Self {
        match deletion {
            Deletion::Namespace(name) => Kind::Namespace.named(name),
            Deletion::Entity(name) => Kind::Entity.named(name),
            Deletion::View(name) => Kind::View.named(name),
            Deletion::Dataset(name, version) => Kind::Dataset.at(name, *version),
            Deletion::Model(name, version) => Kind::Model.at(name, *version),
        }
    }
}

impl From<ServiceRef<'_>> for Vertex {
    fn from(service: ServiceRef<'_>) -> Self {
        Kind::Revision.at(service.name, service.revision)
    }
}

impl Graph {
    /// The first key of each kind of record with edges in the control group.
    pub fn control_keys() -> Vec<Key> {
        let kinds: [fn(String) -> Key; 9] = [
            Key::Namespace,
            Key::Project,
            Key::Entity,
            Key::View,
            Key::Service,
            Key::Deployment,
            Key::Monitor,
            Key::Pipeline,
            |name| Key::Revision(name, 0),
        ];
        kinds.map(|key| key(String::new())).to_vec()
    }

    /// The first key of each kind of record with edges in a data group.
    pub fn data_keys() -> Vec<Key> {
        let name = String::new;
        vec![
            Key::Source(name()),
            Key::Dataset(name(), 0),
            Key::Job(name()),
            Key::ModelVersion(name(), 0),
            Key::Alias(name(), name()),
        ]
    }

    /// Adds an object and the objects that it depends on.
    pub fn link(&mut self, dependent: Vertex, dependencies: impl IntoIterator<Item = Vertex>) {
        for dependency in dependencies {
            self.dependents
                .entry(dependency)
                .or_default()
                .insert(dependent.clone());
        }
        self.dependents.entry(dependent).or_default();
    }

    /// Adds the references of a record.
    pub fn add(&mut self, key: &Key, record: &Record) {
        let Some(name) = key.name() else { return };
        match (key, record) {
            (_, Record::Namespace(it)) if !it.is_deleted() => self.link(Kind::Namespace.named(name), []),
            (_, Record::Project(it)) => {
                self.link(Kind::Project.named(name), [Kind::Namespace.named(&it.namespace)])
            }
            (_, Record::Entity(it)) => {
                self.link(Kind::Entity.named(name), [Kind::Namespace.named(&it.namespace)])
            }
            (_, Record::View(it)) => self.add_view(it),
            (_, Record::Source(it)) => {
                self.link(Kind::Source.named(name), self.destinations(&it.source.view))
            }
            (_, Record::Service(it)) => self.link(Kind::Service.named(name), targets(it.edges(), None)),
            (Key::Revision(_, number), Record::Revision(it)) => self.add_revision(*number, it),
            (_, Record::Dataset(it)) => self.add_dataset(it),
            (_, Record::Job(job)) if !job.state.is_final() && job.spec.build.is_none() => self.add_job(job),
            (_, Record::ModelVersion(it)) => {
                let inputs = targets(it.spec.edges(), it.spec.pinned_service());
                self.link(Kind::Model.at(name, it.number), inputs);
            }
            (Key::Alias(_, alias), Record::AliasMove(it)) => {
                self.link(
                    Kind::Alias.named(&format!("{name}@{alias}")),
                    [Kind::Model.at(name, it.version)],
                );
            }
            (_, Record::Pipeline(it)) => self.link(Kind::Pipeline.named(name), targets(it.edges(), None)),
            (_, Record::Deployment(it)) => self.add_deployment(it),
            (_, Record::Monitor(it)) => self.link(Kind::Monitor.named(name), targets(it.edges(), None)),
            _ => {}
        }
    }

    /// The view with this name, or the views of the stream that were added so far.
    pub fn destinations(&self, name: &str) -> Vec<Vertex> {
        let views = self.streams.get(name).cloned();
        views.unwrap_or_else(|| vec![Kind::View.named(name)])
    }

    fn add_view(&mut self, view: &InstalledView) {
        let definition = &view.definition;
        let columns = view.stored().columns.iter();
        let columns = columns.map(|column| column.last_name().to_owned());
        self.columns.insert(definition.name.clone(), columns.collect());
        let vertex = Kind::View.named(&definition.name);
        match &definition.stream {
            Some(stream) if view.is_derived() => self.link(vertex.clone(), [Kind::View.named(stream)]),
            Some(stream) => self
                .streams
                .entry(stream.clone())
                .or_default()
                .push(vertex.clone()),
            None => {}
        }
        self.link(
            vertex.clone(),
            definition.joined.iter().map(|it| Kind::View.named(&it.view)),
        );
        self.link(vertex, [Kind::Entity.named(&definition.entity)]);
    }

    fn add_revision(&mut self, number: u64, revision: &ServiceRevision) {
        // A count of rows reads no column.
        for (name, view) in &revision.views {
            if view.definition.aggregates.iter().any(Aggregate::counts_rows) {
                self.link(
                    Kind::Revision.at(&revision.service.name, number),
                    [Kind::View.named(name)],
                );
            }
        }
        for (view, position) in revision
            .features()
            .into_iter()
            .flat_map(|feature| feature.columns)
        {
            let current = self.columns.get(&view).and_then(|names| names.get(position));
            let name = current.unwrap_or(&revision.views[&view].stored().columns[position].name);
            let column = Vertex::column(&view, name);
            self.link(column.clone(), [Kind::View.named(&view)]);
            self.link(Kind::Revision.at(&revision.service.name, number), [column]);
        }
    }

    fn add_job(&mut self, job: &Job) {
        let mut inputs = targets(job.spec.edges(), None);
        // A batch prediction has copied its deployment and a pipeline's rows, so it outlives them.
        inputs.retain(|it| it.kind == Kind::Model || it.version.is_some());
        self.link(Kind::Job.named(&job.id), inputs);
    }

    fn add_dataset(&mut self, dataset: &DatasetManifest) {
        let mut inputs = targets(dataset.spec.edges(), Some(dataset.pinned_service()));
        // Retraining on a prediction log would make the graph cyclic.
        inputs.retain(|it| it.kind != Kind::Deployment);
        self.link(Kind::Dataset.at(&dataset.spec.name, dataset.version), inputs);
    }

    fn add_deployment(&mut self, record: &DeploymentRecord) {
        for search in record.spec.retrieval.iter().flat_map(|it| it.searches()) {
            let column = Vertex::column(&search.view, &search.column);
            self.link(column, [Kind::View.named(&search.view)]);
        }
        let mut inputs = targets(record.spec.edges(), record.pinned_service());
        inputs.push(Vertex::from(&record.effective_spec().primary()));
        inputs.extend(record.candidate().as_ref().map(Vertex::from));
        self.link(Kind::Deployment.named(&record.spec.name), inputs);
    }

    /// The object that is written as `text`, if the graph has it or one of its versions.
    pub fn find(&self, text: &str) -> Option<Vertex> {
        let mut forms = self
            .dependents
            .keys()
            .flat_map(|it| [it.clone(), it.kind.named(&it.name)]);
        forms.find(|it| it.to_string() == text)
    }

    /// Every edge, as dependent and dependency.
    pub fn edges(&self) -> impl Iterator<Item = (&Vertex, &Vertex)> {
        self.dependents
            .iter()
            .flat_map(|(dependency, all)| all.iter().map(move |dependent| (dependent, dependency)))
    }

    /// An object's versions, and everything that depends on them directly or indirectly.
    pub fn downstream(&self, object: &Vertex) -> BTreeSet<Vertex> {
        self.reach(object, &|_| true)
    }

    /// An object's versions, and everything that they depend on directly or indirectly.
    pub fn upstream(&self, object: &Vertex) -> BTreeSet<Vertex> {
        let mut reversed = Self::default();
        for (dependent, dependency) in self.edges() {
            reversed.link(dependency.clone(), [dependent.clone()]);
        }
        reversed.downstream(object)
    }

    /// Checks that an object can be deleted.
    ///
    /// # Errors
    /// Names the objects that depend on it.
    pub fn check_unused(&self, object: &Vertex) -> Result<(), Rejection> {
        self.check_unused_in(object, &|_| true)
    }

    /// Like [`Self::check_unused`], for the dependents in the selected projects.
    ///
    /// # Errors
    /// Names those dependents.
    pub fn check_unused_in(
        &self,
        object: &Vertex,
        is_selected: &dyn Fn(&str) -> bool,
    ) -> Result<(), Rejection> {
        let is_deleted_too = |it: &Vertex| match it.kind {
            Kind::Column | Kind::Revision => true,
            Kind::Alias => object.version.is_none(),
            _ => object.covers(it),
        };
        let reached = self.reach(object, &is_deleted_too);
        let names: Vec<String> = reached
            .iter()
            .filter(|it| !is_deleted_too(it) && is_selected(project_of(&it.name)))
            .map(|it| format!("{} `{}`", it.kind, it.label()))
            .collect();
        if names.is_empty() {
            return Ok(());
        }
        let hint = format!("delete or change those first; see `covey lineage {object}`");
        Err(used_by(&object.kind.to_string(), &object.label(), names, &hint))
    }

    /// The objects reached from `start` by following the dependents of those that satisfy `follows`.
    fn reach(&self, start: &Vertex, follows: &dyn Fn(&Vertex) -> bool) -> BTreeSet<Vertex> {
        let mut pending: Vec<&Vertex> = self.dependents.keys().filter(|it| start.covers(it)).collect();
        let mut reached = BTreeSet::new();
        while let Some(vertex) = pending.pop() {
            if reached.insert(vertex.clone()) && follows(vertex) {
                pending.extend(&self.dependents[vertex]);
            }
        }
        reached
    }
}

impl Key {
    /// The key of a view's or model's usage.
    pub fn usage(kind: Kind, name: &str) -> Self {
        Self::Usage(kind.named(name).to_string())
    }
}
