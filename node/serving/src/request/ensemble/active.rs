//! Tracks which of a deployment's models serve its requests on this node.

use std::sync::Arc;

use covey_ml::Output;
use covey_registry::scorer::Scorer;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::metrics::Meter;
use covey_runtime::service_plan::ServicePlan;
use covey_state::registry::typed::OutputField;
use covey_state::registry::{ModelVersion, embedding};
use covey_state::serving::deployment::{Deployment, DeploymentRecord, Target};
use covey_state::serving::ensemble::{Ensemble, EnsembleStrategy, Member};
use parking_lot::{Mutex, MutexGuard};

use super::entries::entry;
use super::signature;
use crate::replicas::loaded::LoadedVersion;
use crate::replicas::replica_table::{ReplicaTable, ServedDeployment, ServingVersion};
use crate::request::column_access::ColumnAccess;
use crate::request::outputs::{self, ModelResults, OutputPlan};
use crate::rollout::TrafficSplit;

/// An ensemble whose models are loaded and compatible.
#[derive(Debug)]
pub(crate) struct LoadedEnsemble {
    /// The spec that they implement.
    pub(super) spec: Deployment,
    /// The primary model first, then the members in ensemble order.
    pub(super) members: Vec<LoadedMember>,
    /// The ensemble as a single version with the inputs of all its models.
    pub(super) combined: ModelVersion,
    /// The spec's outputs, if it has any.
    pub(super) outputs: Option<OutputPlan>,
    /// The permission of its models to read stored features.
    pub(super) access: ColumnAccess,
}

/// A model of an ensemble.
#[derive(Debug)]
pub(super) struct LoadedMember {
    /// Its entry in the replica table.
    pub(super) entry: String,
    pub(super) loaded: Arc<LoadedVersion>,
    /// Its metrics.
    pub(super) meter: Arc<Meter>,
}

/// The models that serve a deployment's requests on this node.
#[derive(Debug, Clone)]
pub(crate) enum ServingMode {
    /// The primary model.
    Primary,
    /// This version of the primary model, until the models of a new spec are ready.
    Previous(ServingVersion),
    /// No model is ready yet, for this reason.
    NotReady(String),
    /// Several models.
    Ensemble(Arc<LoadedEnsemble>),
    /// The primary model, during the rollout of a new version.
    Rollout(Arc<TrafficSplit>),
}

/// The current serving mode and the revision that it implements.
#[derive(Debug)]
pub(crate) struct ModelRouting(Mutex<State>);

#[derive(Debug)]
struct State {
    mode: ServingMode,
    /// The deployment revision being served.
    revision: u64,
    /// Why the current spec is not being served; empty if it is.
    pending_reason: String,
}

impl ModelRouting {
    /// The routing of a deployment that is new on this node.
    pub(crate) fn new(spec: &Deployment) -> Self {
        let mode = match desired_ensemble(spec) {
            Some(_) => ServingMode::NotReady(String::new()),
            None => ServingMode::Primary,
        };
        Self(Mutex::new(State {
            mode,
            revision: 0,
            pending_reason: String::new(),
        }))
    }

    /// The current serving mode.
    pub(crate) fn mode(&self) -> ServingMode {
        self.state().mode.clone()
    }

    /// The active ensemble, if there is one.
    pub(super) fn ensemble(&self) -> Option<Arc<LoadedEnsemble>> {
        match &self.state().mode {
            ServingMode::Ensemble(active) => Some(Arc::clone(active)),
            ServingMode::Primary
            | ServingMode::Previous(_)
            | ServingMode::NotReady(_)
            | ServingMode::Rollout(_) => None,
        }
    }

    /// The rollout's traffic split, if any.
    pub(crate) fn split(&self) -> Option<Arc<TrafficSplit>> {
        match &self.state().mode {
            ServingMode::Rollout(split) => Some(Arc::clone(split)),
            ServingMode::Primary
            | ServingMode::Previous(_)
            | ServingMode::NotReady(_)
            | ServingMode::Ensemble(_) => None,
        }
    }

    /// Sets or clears the traffic split for the primary model.
    pub(crate) fn set_split(&self, split: Option<Arc<TrafficSplit>>) {
        let mode = &mut self.state().mode;
        if let ServingMode::Primary | ServingMode::Rollout(_) = mode {
            *mode = split.map_or(ServingMode::Primary, ServingMode::Rollout);
        }
    }

    /// The serving version of the primary model, if it may differ from the one loaded last.
    pub(crate) fn pinned_version(&self) -> Option<ServingVersion> {
        match &self.state().mode {
            ServingMode::Primary | ServingMode::NotReady(_) | ServingMode::Rollout(_) => None,
            ServingMode::Previous(served) => Some(served.clone()),
            ServingMode::Ensemble(active) => {
                let LoadedMember { loaded, meter, .. } = &active.members[0];
                Some((Arc::clone(loaded), Arc::clone(meter)))
            }
        }
    }

    /// The served revision, whether any model is serving, and why the current spec is pending.
    pub(crate) fn report(&self) -> (u64, bool, String) {
        let state = self.state();
        let is_serving = !matches!(state.mode, ServingMode::NotReady(_));
        (state.revision, is_serving, state.pending_reason.clone())
    }

    fn activate(&self, mode: ServingMode, revision: u64) {
        *self.state() = State {
            mode,
            revision,
            pending_reason: String::new(),
        };
    }

    /// Records why the current spec is pending. Pins `primary`, the current primary version, because a later one may need other
    /// models.
    fn set_pending(&self, reason: String, primary: Option<ServingVersion>) {
        let mut state = self.state();
        match (&mut state.mode, primary) {
            (ServingMode::NotReady(current), _) => current.clone_from(&reason),
            (mode @ (ServingMode::Primary | ServingMode::Rollout(_)), Some(primary)) => {
                *mode = ServingMode::Previous(primary)
            }
            (
                ServingMode::Primary
                | ServingMode::Previous(_)
                | ServingMode::Ensemble(_)
                | ServingMode::Rollout(_),
                _,
            ) => {}
        }
        state.pending_reason = reason;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

/// The ensemble, if it has models besides a fallback.
fn desired_ensemble(spec: &Deployment) -> Option<&Ensemble> {
    spec.ensemble
        .as_ref()
        .filter(|ensemble| !ensemble.members().is_empty())
}

/// Activates the current spec's models if all are loaded and compatible.
pub(crate) fn update_routing(
    catalog: &ControlState,
    replica_table: &ReplicaTable,
    local: &ServedDeployment,
    record: &DeploymentRecord,
) {
    let spec = &record.spec;
    let primary = local.served();
    let is_unbound = crate::replicas::default_service::of(catalog, record).is_some()
        && primary
            .as_ref()
            .is_some_and(|(it, _)| it.version.spec.service.is_none());
    let mode = match (desired_ensemble(spec), local.routing.mode()) {
        (None, _) if is_unbound => Err(format!("{} is not loaded yet", spec.primary())),
        (None, mode @ (ServingMode::Primary | ServingMode::Rollout(_))) => Ok(mode),
        // The primary model may have depended on other models' outputs.
        (None, ServingMode::Previous(_) | ServingMode::NotReady(_) | ServingMode::Ensemble(_)) => {
            match &primary {
                Some((primary, _)) if is_target(&primary.version, &record.effective_spec().primary()) => {
                    Ok(ServingMode::Primary)
                }
                _ => Err(format!("{} is not loaded yet", spec.primary())),
            }
        }
        (Some(ensemble), _) => {
            let current = local.routing.ensemble();
            assemble(catalog, replica_table, spec, ensemble, current).map(ServingMode::Ensemble)
        }
    };
    match mode {
        Ok(mode) => local.routing.activate(mode, record.revision),
        Err(reason) => local.routing.set_pending(reason, primary),
    }
}

fn is_target(version: &ModelVersion, member: &Member) -> bool {
    let is_version = match &member.target {
        Target::Alias(_) => true,
        Target::Version(number) => *number == version.number,
    };
    is_version && version.model == member.model
}

/// Builds the ensemble for a spec, reusing the current one if nothing changed.
fn assemble(
    catalog: &ControlState,
    replica_table: &ReplicaTable,
    spec: &Deployment,
    ensemble: &Ensemble,
    current: Option<Arc<LoadedEnsemble>>,
) -> Result<Arc<LoadedEnsemble>, String> {
    let primary = spec.primary();
    let members = ensemble.members();
    let mut parts = Vec::with_capacity(members.len() + 1);
    for member in std::iter::once(&primary).chain(members.into_iter().map(|(_, member)| member)) {
        let entry = entry(spec, member);
        let local = replica_table.local(&entry);
        let served = local.as_ref().and_then(|local| local.served());
        let Some((loaded, meter)) = served.filter(|(loaded, _)| is_target(&loaded.version, member)) else {
            let error = local.map(|local| local.error()).unwrap_or_default();
            let colon = if error.is_empty() { "" } else { ": " };
            return Err(format!("{member} is not loaded yet{colon}{error}"));
        };
        parts.push(LoadedMember { entry, loaded, meter });
    }
    let is_same = |current: &Arc<LoadedEnsemble>| {
        let mut pairs = current.members.iter().zip(&parts);
        current.spec == *spec && pairs.all(|(current, part)| Arc::ptr_eq(&current.loaded, &part.loaded))
    };
    if let Some(current) = current.filter(is_same) {
        return Ok(current);
    }
    let models: Vec<&Scorer> = parts.iter().map(|part| &part.loaded.model).collect();
    let versions: Vec<&ModelVersion> = parts.iter().map(|part| &part.loaded.version).collect();
    let schemas: Vec<OutputSchema> = models.into_iter().map(OutputSchema::from_model).collect();
    super::vector_steps::check(ensemble, &versions, &schemas).map_err(|failure| failure.to_string())?;
    check_output_schemas(ensemble, &schemas)
        .and_then(|()| combined_version(catalog, spec, &versions))
        .and_then(|combined| {
            let results = ModelResults::new(spec, parts.iter().map(|part| &part.loaded.model));
            let outputs =
                (!spec.outputs.is_empty()).then(|| OutputPlan::new(catalog, spec, &combined, &results));
            Ok(Arc::new(LoadedEnsemble {
                spec: spec.clone(),
                members: parts,
                combined,
                outputs: outputs.transpose()?,
                access: ColumnAccess::default(),
            }))
        })
        .map_err(|failure| failure.to_string())
}

/// Combines the versions into one; see [`signature::combine_versions`].
pub(super) fn combined_version(
    catalog: &ControlState,
    spec: &Deployment,
    versions: &[&ModelVersion],
) -> Result<ModelVersion, Failure> {
    let service = signature::service(spec, versions);
    let pinned = service
        .map(|name| super::revision::shared_revision(catalog, spec, name, versions))
        .transpose()?;
    let plan = pinned
        .map(|service| ServicePlan::from_catalog(catalog, service))
        .transpose()?;
    let provided = service.zip(plan.as_ref().map(ServicePlan::signature));
    let mut combined = signature::combine_versions(spec, versions, provided.as_ref())?;
    combined.spec.service_revision = pinned.filter(|it| !it.is_legacy).and_then(|it| it.revision);
    Ok(outputs::with_inputs(catalog, spec, combined))
}

/// The type and names of a model's outputs.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct OutputSchema {
    pub(super) output: Output,
    pub(super) outputs: Vec<String>,
    pub(super) classes: bool,
    pub(super) columns: Vec<OutputField>,
}

impl OutputSchema {
    pub(crate) fn from_model(model: &Scorer) -> Self {
        Self {
            output: model.output(),
            outputs: model.outputs().to_vec(),
            classes: model.has_class_outputs(),
            columns: model.columns().to_vec(),
        }
    }

    /// A human-readable description.
    pub(crate) fn describe(&self) -> String {
        if let Some(dimension) = embedding::dimension(&self.outputs) {
            return format!("vector({dimension})");
        }
        if !self.columns.is_empty() {
            let columns = self
                .columns
                .iter()
                .map(|it| format!("{} {}", it.name, it.data_type));
            return format!("typed columns ({})", columns.collect::<Vec<_>>().join(", "));
        }
        let output = match (self.classes, self.output) {
            (true, _) => "class probabilities",
            (false, Output::Probability) => "a probability",
            (false, Output::Number) => "a number",
            (false, Output::Anomaly) => "an anomaly score",
            (false, Output::Cluster | Output::Class) => "a cluster or class index",
        };
        match self.outputs.as_slice() {
            [] => output.to_owned(),
            outputs => format!("{output} ({})", outputs.join(", ")),
        }
    }
}

/// Rejects final models whose outputs differ. `schemas` is in ensemble order; steps may have any output.
pub(super) fn check_output_schemas(ensemble: &Ensemble, schemas: &[OutputSchema]) -> Result<(), Failure> {
    let Some((primary, others)) = schemas.split_first() else {
        return Ok(());
    };
    let is_average = matches!(ensemble.choice, EnsembleStrategy::Average { .. });
    if is_average && (primary.output == Output::Cluster && !primary.classes || !primary.columns.is_empty()) {
        let reason = format!("an average of {} is meaningless", primary.describe());
        return Err(Failure::invalid("ensemble.average", reason));
    }
    let members = ensemble.members();
    let final_models = members.iter().zip(others).skip(ensemble.steps.len());
    for ((field, member), schema) in final_models {
        if schema != primary {
            let reason = format!(
                "{member} returns {}, but the deployment's own model returns {}",
                schema.describe(),
                primary.describe()
            );
            return Err(Failure::invalid(format!("{field}.member"), reason));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
