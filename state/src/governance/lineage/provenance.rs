//! What the columns of a training set, model version or prediction log were computed from.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::access::project::project_of;
use crate::catalog::revision::ServiceRef;
use crate::jobs::dataset::{DatasetManifest, DatasetSpec};
use crate::registry::{TrainingLineage, VersionSpec};

/// The definitions and views behind an object's columns. All names are stored names.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Provenance {
    /// The services that define its features, each with its revision, or `None` if it may be any.
    #[n(0)]
    pub services: BTreeSet<(String, Option<u64>)>,
    /// The views whose columns have supplied the request features of the same names.
    #[n(1)]
    pub spines: BTreeSet<String>,
    /// The views and columns that have supplied labels.
    #[n(2)]
    pub labels: BTreeSet<(String, String)>,
    /// The projects in which a name is matched if no service defines it.
    #[n(3)]
    pub projects: BTreeSet<String>,
    /// Whether a part of it predates service revisions, so that every name is also matched.
    #[n(4)]
    pub is_legacy: bool,
    /// Whether its definitions are unknown, so that every name is matched in all projects.
    #[n(5)]
    pub is_unknown: bool,
}

impl Provenance {
    /// The provenance of an object that nothing is known about.
    pub fn unknown() -> Self {
        Self {
            is_unknown: true,
            ..Self::default()
        }
    }

    /// The provenance of an object with this stored name, without any definitions.
    pub fn in_project_of(name: &str) -> Self {
        Self {
            projects: BTreeSet::from([project_of(name).to_owned()]),
            ..Self::default()
        }
    }

    /// The provenance of the features that are read for a model now, with these definitions if it has a service.
    pub fn of_read(model: &str, service: Option<ServiceRef<'_>>) -> Self {
        let pinned = |it: ServiceRef<'_>| {
            let revision = if it.is_legacy { None } else { it.revision };
            (it.name.to_owned(), revision)
        };
        Self {
            services: service
                .into_iter()
                .flat_map(ServiceRef::parts)
                .map(pinned)
                .collect(),
            ..Self::in_project_of(model)
        }
    }

    /// The provenance of a training set. That of a prediction log must be merged into it if the examples come from one.
    pub fn of_dataset(spec: &DatasetSpec, service_revision: Option<u64>) -> Self {
        let spine = spec.spine.view().map(str::to_owned);
        Self {
            services: BTreeSet::from([(spec.service.clone(), service_revision)]),
            labels: spine.clone().zip(spec.label.clone()).into_iter().collect(),
            spines: spine.into_iter().collect(),
            is_legacy: service_revision.is_none(),
            ..Self::in_project_of(&spec.name)
        }
    }

    /// The provenance of a model version's inputs and label.
    pub fn of_version(model: &str, spec: &VersionSpec) -> Self {
        let mut provenance = Self::in_project_of(model);
        if let Some(service) = &spec.service {
            provenance
                .services
                .insert((service.clone(), spec.service_revision));
            provenance.is_legacy = spec.service_revision.is_none();
        }
        if let Some(training) = &spec.lineage.training {
            provenance.spines.clone_from(&training.spines);
            provenance.labels.clone_from(&training.labels);
            let others = training.services.iter().map(|name| (name.clone(), None));
            provenance.services.extend(others);
            provenance.is_legacy |= training.is_legacy;
        } else if spec.lineage.dataset.is_some() {
            // Any of its views may have been the spine.
            provenance.spines = spec.lineage.view_versions.keys().cloned().collect();
            provenance.is_legacy = true;
        }
        provenance
    }

    /// Adds another object's provenance.
    pub fn merge(&mut self, other: Self) {
        self.services.extend(other.services);
        self.spines.extend(other.spines);
        self.labels.extend(other.labels);
        self.projects.extend(other.projects);
        self.is_legacy |= other.is_legacy;
        self.is_unknown |= other.is_unknown;
    }

    /// The same provenance with every revision of its services. The models of an ensemble may read one that none of them has pinned.
    #[must_use]
    pub fn with_all_revisions(self) -> Self {
        Self {
            services: self.services.into_iter().map(|(name, _)| (name, None)).collect(),
            ..self
        }
    }
}

impl TrainingLineage {
    /// The lineage of a model that is trained on a training set with this provenance.
    pub fn new(dataset: &DatasetManifest, provenance: Provenance, model: &VersionSpec) -> Self {
        let is_read = |name: &&String| model.signature.iter().any(|it| it.feature() == name.as_str());
        let services = provenance.services.into_iter().map(|(name, _)| name);
        Self {
            masked: dataset.masked.iter().filter(is_read).cloned().collect(),
            spines: provenance.spines,
            labels: provenance.labels,
            services: services.filter(|name| *name != dataset.spec.service).collect(),
            is_legacy: dataset.service_revision.is_none(),
        }
    }
}
