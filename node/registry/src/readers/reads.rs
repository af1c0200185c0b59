//! Traces the inputs of a deployment's models, and the features by which it selects models and items, to PII columns.
//!
//! Outputs are not reads: their values keep their lineage, and are masked for each caller.

use std::collections::{BTreeMap, BTreeSet};

use covey_features::nearest;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::access::project::project_of;
use covey_state::access::{Object, ObjectKind};
use covey_state::catalog::InstalledView;
use covey_state::catalog::revision::ServiceRef;
use covey_state::governance::lineage::{Owner, PiiColumn};
use covey_state::registry::{ModelVersion, SignatureField, VersionId};
use covey_state::serving::deployment::Deployment;
use covey_state::serving::ensemble::{Ensemble, EnsembleStrategy, Member};

use crate::registry::masked_inputs;

/// A PII column and what receives its values.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ColumnRead {
    pub column: PiiColumn,
    /// The version, with number 0 if it is not registered yet; `None` for the deployment's switch or retrieval.
    pub version: Option<VersionId>,
}

pub type Reads = BTreeSet<ColumnRead>;

/// A model version as a reader of features.
#[derive(Debug, Clone, Default)]
pub struct Reader {
    id: VersionId,
    /// Its own service and revision.
    service: Option<(String, Option<u64>)>,
    /// The features whose real values it receives.
    features: BTreeSet<String>,
}

impl ColumnRead {
    /// Whether the column lists the reader's project in `model_readers`.
    pub fn is_granted(&self, catalog: &ControlState, deployment: &str) -> bool {
        let view = catalog.views.get(&self.column.object);
        view.is_some_and(|view| view.grants_models(&self.column.column, self.project(deployment)))
    }

    /// The column's permission object.
    pub fn object(&self) -> Object {
        Object::named(ObjectKind::Column, self.column.to_string())
    }

    /// The reader's name in messages.
    pub fn reader(&self, deployment: &str) -> String {
        match &self.version {
            Some(id) if id.number == 0 => format!("model `{}` in deployment `{deployment}`", id.model),
            Some(id) => format!("model `{id}` in deployment `{deployment}`"),
            None => format!("deployment `{deployment}`"),
        }
    }

    pub(super) fn project<'a>(&'a self, deployment: &'a str) -> &'a str {
        project_of(self.version.as_ref().map_or(deployment, |id| id.model.as_str()))
    }
}

impl Reader {
    /// A version's inputs, except for those that it always receives as null.
    pub async fn of(context: &Context, version: &ModelVersion) -> Result<Self, Failure> {
        let spec = &version.spec;
        let masked = masked_inputs(context, spec).await?;
        let features = spec.signature.iter().map(SignatureField::feature);
        let features = features.filter(|feature| !masked.iter().any(|it| it == feature));
        Ok(Self {
            id: VersionId {
                model: version.model.clone(),
                number: version.number,
            },
            service: spec.service.clone().map(|name| (name, spec.service_revision)),
            features: features.map(str::to_owned).collect(),
        })
    }

    /// Its reads if its features come from `service`, except for those that the named `steps` compute.
    pub fn reads(&self, catalog: &ControlState, service: Option<ServiceRef<'_>>, steps: &[&str]) -> Reads {
        let features = self.features.iter().map(String::as_str).collect();
        trace(catalog, service, features, steps, Some(&self.id))
    }

    pub(super) fn service(&self) -> Option<ServiceRef<'_>> {
        let (name, revision) = self.service.as_ref()?;
        Some(ServiceRef::pinned(name, *revision))
    }
}

/// The reads of an ensemble's models and switch. Each model has its position: 0 for the primary one, followed by the members.
pub fn ensemble_reads<'a>(
    catalog: &ControlState,
    service: Option<ServiceRef<'_>>,
    ensemble: &Ensemble,
    models: impl Iterator<Item = (usize, &'a Reader)>,
) -> Reads {
    let steps = step_names(ensemble);
    let mut reads = match &ensemble.choice {
        EnsembleStrategy::Switch { feature, .. } => {
            trace(catalog, service, vec![feature.as_str()], steps.as_slice(), None)
        }
        EnsembleStrategy::Own | EnsembleStrategy::Average { .. } => Reads::new(),
    };
    for (position, model) in models {
        // A step reads the stored feature that it or a later step replaces.
        let earlier = position
            .checked_sub(1)
            .map_or(steps.len(), |it| it.min(steps.len()));
        reads.extend(model.reads(catalog, service, &steps[..earlier]));
    }
    reads
}

/// The reads that decide which items are eligible. The logged impressions reveal their values.
pub fn selector_reads(catalog: &ControlState, service: Option<ServiceRef<'_>>, spec: &Deployment) -> Reads {
    let Some(retrieval) = &spec.retrieval else {
        return Reads::new();
    };
    let pinned = catalog.pinned_rule_inputs(spec);
    let (pinned, others) = spec.rule_inputs().partition(|name| pinned.contains(name));
    let mut reads = trace(catalog, service, others, &[], None);
    reads.extend(trace(catalog, spec.rules_reference(), pinned, &[], None));
    for search in retrieval.searches() {
        let view = if search.filter.is_empty() { None } else { catalog.views.get(&search.view) };
        // The search itself rejects an invalid filter.
        let filtered = view.and_then(|view| nearest::filter_columns(view, &search.filter).ok());
        for name in filtered.iter().flatten().chain([&search.column]) {
            let columns = catalog.lineage().pii_sources(Owner::View(&search.view), name);
            reads.extend(columns.into_iter().map(|column| ColumnRead {
                column,
                version: None,
            }));
        }
    }
    reads
}

/// The reads of a deployment that names the service `declared`, with those of its models that exist.
pub(super) fn declared_reads<'a>(
    catalog: &ControlState,
    spec: &Deployment,
    declared: Option<ServiceRef<'a>>,
    readers: &'a BTreeMap<Member, Reader>,
) -> Reads {
    let primary = spec.primary();
    let ensemble = spec.ensemble.clone().unwrap_or_default();
    let others = ensemble.members().into_iter().map(|(_, member)| member);
    let members = std::iter::once(&primary).chain(others).enumerate();
    let models: Vec<(usize, &Reader)> = members
        .filter_map(|(position, member)| Some((position, readers.get(member)?)))
        .collect();
    let mut services: Vec<ServiceRef<'_>> = models.iter().filter_map(|(_, it)| it.service()).collect();
    let is_single = ensemble.members().is_empty();
    if let Some(declared) = declared
        && (!is_single || services.is_empty())
    {
        // The models share one revision, which may be that of any of them.
        services.retain(|it| it.name == declared.name);
        services.push(declared);
    }
    services.dedup();
    let mut reads = Reads::new();
    for service in services {
        reads.extend(ensemble_reads(
            catalog,
            Some(service),
            &ensemble,
            models.iter().copied(),
        ));
        reads.extend(selector_reads(catalog, Some(service), spec));
    }
    if let Some(fallback) = ensemble.fallback_member().and_then(|it| readers.get(it)) {
        reads.extend(fallback.reads(catalog, fallback.service().or(declared), &[]));
        if spec.retrieval.is_some() && !is_single {
            reads.extend(fallback.reads(catalog, declared, &step_names(&ensemble)));
        }
    }
    reads
}

/// A read of each current or dropped PII column of a view.
pub(super) fn possible_reads(view: &InstalledView) -> Reads {
    let columns = view.stored().columns.iter().chain(&view.definition.columns);
    let read = |name: &str| ColumnRead {
        column: PiiColumn {
            object: view.definition.name.clone(),
            column: name.to_owned(),
        },
        version: None,
    };
    columns.filter(|it| it.pii).map(|it| read(&it.name)).collect()
}

fn step_names(ensemble: &Ensemble) -> Vec<&str> {
    ensemble.steps.iter().map(|step| step.input.as_str()).collect()
}

/// Nothing can be read through definitions that do not exist.
fn trace(
    catalog: &ControlState,
    service: Option<ServiceRef<'_>>,
    features: Vec<&str>,
    steps: &[&str],
    version: Option<&VersionId>,
) -> Reads {
    let Some(definitions) = service.and_then(|it| catalog.definitions(it).ok()) else {
        return Reads::new();
    };
    let lineage = catalog.lineage();
    let owner = Owner::Service(&definitions.service);
    let stored = features.into_iter().filter(|name| !steps.contains(name));
    let columns = stored.flat_map(|name| lineage.pii_sources(owner, name));
    let read = |column| ColumnRead {
        column,
        version: version.cloned(),
    };
    columns.map(read).collect()
}
