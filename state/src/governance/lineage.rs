//! Column lineage: traces a column of any object to the PII columns that its values come from (`docs/internals/design/privacy.md`).
//!
//! A feature name does not identify a view, so every trace starts from the column's [`Owner`]. It ends at the current `pii` marks,
//! which therefore also cover objects that were created before a column was marked.
//!
//! Invariant: where the definitions are unknown, a trace matches names instead, and finds at least the columns that they would give.

mod provenance;
mod trace;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::catalog::revision::ServiceRevision;
use crate::catalog::{FeatureService, FeatureView, InstalledView};
use crate::jobs::dataset::DatasetSpec;
use crate::serving::deployment::DeploymentRecord;
use crate::serving::outputs::parse_logged_name;

pub use self::provenance::Provenance;
use self::trace::Trace;

/// The object that a column belongs to.
#[derive(Debug, Clone, Copy)]
pub enum Owner<'a> {
    /// A view, by its stored name. The column is a current or former column or aggregate.
    View(&'a str),
    /// The response to a read of this service. The caller has sent its request features, so they have no source.
    Service(&'a FeatureService),
    /// The response to a prediction request. The caller has sent its request features, so they have no source.
    Response(&'a Provenance),
    /// Stored features and outputs: a prediction log, drift results, or the files of a model or batch prediction.
    Stored(&'a Provenance),
    /// A training set, which also has a label and columns of its spine.
    Dataset(&'a DatasetSpec, &'a Provenance),
}

/// A column that is marked `pii`. It is displayed as the name of its permission object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PiiColumn {
    /// The stored name of its view, or of the service that declares it as a request feature.
    pub object: String,
    /// Its current name, or its last one if it was dropped.
    pub column: String,
}

/// The records of the control group that lineage depends on.
#[derive(Debug, Clone, Copy)]
pub struct Catalog<'a> {
    /// Views by name.
    pub views: &'a BTreeMap<String, InstalledView>,
    /// Deleted views whose rows or PII marks remain.
    pub deleted_views: &'a [InstalledView],
    /// Services by name.
    pub services: &'a BTreeMap<String, FeatureService>,
    /// The revisions of each current or removed service.
    pub revisions: &'a BTreeMap<String, BTreeMap<u64, ServiceRevision>>,
    /// Deployments by name.
    pub deployments: &'a BTreeMap<String, DeploymentRecord>,
    /// The second names of the [`crate::Key::Derived`] keys, by their first name.
    pub derived: &'a BTreeMap<String, Vec<String>>,
    /// By stored stream, the columns that its join key is generated from.
    pub key_parts: &'a BTreeMap<String, Vec<String>>,
}

/// A list of names that is kept under [`crate::Key::Derived`] after the definition that held them has changed.
#[derive(Debug, Clone, Copy)]
pub enum History {
    /// The request features that a service has marked `pii`.
    PiiRequests,
    /// The models that a deployment has served.
    Models,
    /// The services that a deployment has named.
    Services,
    /// The rules services that a deployment has had.
    RulesServices,
}

impl History {
    /// The first name of an object's keys. No transformation has a slash in its name.
    pub fn of(self, object: &str) -> String {
        format!("{object}{}", self.suffix())
    }

    const fn suffix(self) -> &'static str {
        match self {
            Self::PiiRequests => "/pii",
            Self::Models => "/models",
            Self::Services => "/services",
            Self::RulesServices => "/rules",
        }
    }
}

/// Whether a metric is named after a value of the label, such as `recall:CLASS`.
pub fn is_class_metric(name: &str) -> bool {
    name.contains("recall:") || name.contains("precision:")
}

impl fmt::Display for PiiColumn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}__{}", self.object, self.column)
    }
}

impl<'a> Catalog<'a> {
    /// The PII columns that a column exposes. It may be a feature, a component of a vector, a step's output, a training set's label,
    /// or a deployment's output under its logged name.
    pub fn pii_sources(self, owner: Owner<'_>, column: &str) -> BTreeSet<PiiColumn> {
        let mut trace = Trace::new(self);
        match parse_logged_name(column) {
            Some((_, inputs)) => inputs.for_each(|input| trace.column(owner, &input)),
            None => trace.column(owner, column),
        }
        trace.finish()
    }

    /// The PII columns that an object's labels expose.
    pub fn label_sources(self, provenance: &Provenance) -> BTreeSet<PiiColumn> {
        let mut trace = Trace::new(self);
        trace.add_holders(provenance);
        trace.labels(provenance);
        trace.finish()
    }

    /// The request feature itself, if its service marks it `pii`, or did so when it last declared it.
    pub fn request_sources(self, service: &str, feature: &str) -> BTreeSet<PiiColumn> {
        let mut trace = Trace::new(self);
        trace.request_feature(service, feature, &BTreeSet::new());
        trace.finish()
    }

    /// The PII columns that the IDs of an object's events expose, because those IDs are generated from them.
    pub fn event_id_sources(self, provenance: &Provenance) -> BTreeSet<PiiColumn> {
        let mut trace = Trace::new(self);
        for stream in &provenance.spines {
            trace.key_parts(stream);
        }
        trace.finish()
    }

    /// Whether a view has this field from a stream that generates it as its join key.
    pub fn is_generated_key(self, view: &FeatureView, field: &str) -> bool {
        let stream = view.stream.as_ref().filter(|it| self.key_parts.contains_key(*it));
        let stream = stream.and_then(|it| self.views.get(it));
        stream.is_some_and(|it| it.join_keys.iter().any(|key| key.name == field))
    }

    /// The names of the request features in any definition of an object's services.
    pub fn request_features(self, provenance: &Provenance) -> BTreeSet<&'a str> {
        let mut names = BTreeSet::new();
        for (name, revision) in &provenance.services {
            for service in self.definitions(name, *revision) {
                names.extend(service.request.iter().map(|feature| feature.name.as_str()));
            }
        }
        names
    }

    /// Whether any column or request feature is marked `pii`. If not, no trace finds anything.
    pub fn has_pii(self) -> bool {
        let mut views = self.views.values().chain(self.deleted_views);
        let mut histories = self.derived.keys();
        views.any(|view| view.stored().columns.iter().any(|column| column.pii))
            || histories.any(|name| name.ends_with(History::PiiRequests.suffix()))
    }

    /// The provenance that a deployment's current and former declarations give its prediction log, and the models that add to it.
    pub fn deployment(self, name: &str) -> (Provenance, BTreeSet<String>) {
        let former = |history: History| self.history(history, name).iter().cloned();
        let mut models: BTreeSet<String> = former(History::Models).collect();
        let mut services: BTreeSet<String> = former(History::Services).collect();
        services.extend(self.rules_services(name).into_iter().map(str::to_owned));
        if let Some(record) = self.deployments.get(name) {
            models.extend(record.spec.model_names().into_iter().map(str::to_owned));
            services.extend(record.pinned_service().map(|it| it.name.to_owned()));
        }
        let provenance = Provenance {
            services: services.into_iter().map(|service| (service, None)).collect(),
            ..Provenance::in_project_of(name)
        };
        (provenance, models)
    }

    /// The current and former rules services of a deployment.
    pub fn rules_services(self, deployment: &str) -> BTreeSet<&'a str> {
        let current = self
            .deployments
            .get(deployment)
            .and_then(|it| it.spec.rules_reference());
        let former = self.history(History::RulesServices, deployment).iter();
        former
            .map(String::as_str)
            .chain(current.map(|it| it.name))
            .collect()
    }

    /// One revision of a service, or all of them and its current declaration.
    fn definitions(self, name: &str, revision: Option<u64>) -> Vec<&'a FeatureService> {
        let revisions = self.revisions.get(name).into_iter().flatten();
        let selected = revisions.filter(|(number, _)| revision.is_none_or(|wanted| wanted == **number));
        let mut definitions: Vec<&'a FeatureService> = selected.map(|(_, it)| &it.service).collect();
        if revision.is_none() {
            definitions.extend(self.services.get(name));
        }
        definitions
    }

    fn history(self, history: History, object: &str) -> &'a [String] {
        let names = self.derived.get(&history.of(object));
        names.map(Vec::as_slice).unwrap_or_default()
    }
}
