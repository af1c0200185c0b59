//! Tracks which of a deployment's models serve its requests on this node.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use covey_ml::Output;
use covey_registry::scorer::Scorer;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::metrics::Meter;
use covey_runtime::service_plan::ServicePlan;
use covey_state::deployment::{Deployment, DeploymentRecord, Target};
use covey_state::ensemble::{Choice, Ensemble, Member};
use covey_state::registry::ModelVersion;

use super::entries::entry;
use super::reading;
use crate::loaded::Loaded;
use crate::replica_table::{ReplicaTable, Served, ServedDeployment};
use crate::rollout::Split;

/// An ensemble whose models are loaded and compatible.
#[derive(Debug)]
pub(crate) struct Team {
    /// The spec that they implement.
    pub(super) spec: Deployment,
    /// The primary model first, then the members in ensemble order.
    pub(super) parts: Vec<Part>,
    /// The ensemble as a single version with the inputs of all its models.
    pub(super) front: ModelVersion,
}

/// A model of an ensemble.
#[derive(Debug)]
pub(super) struct Part {
    /// Its entry in the replica table.
    pub(super) entry: String,
    /// The loaded version.
    pub(super) loaded: Arc<Loaded>,
    /// Its metrics.
    pub(super) meter: Arc<Meter>,
}

/// The models that serve a deployment's requests on this node.
#[derive(Debug, Clone)]
pub(crate) enum Who {
    /// The primary model.
    Own,
    /// This version of the primary model, until the models of a new spec are ready.
    Before(Served),
    /// No model is ready yet, for this reason.
    Nobody(String),
    /// Several models.
    Team(Arc<Team>),
    /// The primary model, during the rollout of a new version.
    Rollout(Arc<Split>),
}

/// The current serving mode and the revision that it implements.
#[derive(Debug)]
pub(crate) struct Lineup(Mutex<State>);

#[derive(Debug)]
struct State {
    who: Who,
    /// The deployment revision being served.
    revision: u64,
    /// Why the current spec is not being served; empty if it is.
    lacking: String,
}

impl Lineup {
    /// The routing of a deployment that is new on this node.
    pub(crate) fn new(spec: &Deployment) -> Self {
        let who = match wanted(spec) {
            Some(_) => Who::Nobody(String::new()),
            None => Who::Own,
        };
        Self(Mutex::new(State {
            who,
            revision: 0,
            lacking: String::new(),
        }))
    }

    /// The current serving mode.
    pub(crate) fn who(&self) -> Who {
        self.state().who.clone()
    }

    /// The active ensemble, if there is one.
    pub(super) fn team(&self) -> Option<Arc<Team>> {
        match &self.state().who {
            Who::Team(team) => Some(Arc::clone(team)),
            Who::Own | Who::Before(_) | Who::Nobody(_) | Who::Rollout(_) => None,
        }
    }

    /// The rollout's traffic split, if any.
    pub(crate) fn split(&self) -> Option<Arc<Split>> {
        match &self.state().who {
            Who::Rollout(split) => Some(Arc::clone(split)),
            Who::Own | Who::Before(_) | Who::Nobody(_) | Who::Team(_) => None,
        }
    }

    /// Sets or clears the traffic split for the primary model.
    pub(crate) fn divide(&self, split: Option<Arc<Split>>) {
        let who = &mut self.state().who;
        if let Who::Own | Who::Rollout(_) = who {
            *who = split.map_or(Who::Own, Who::Rollout);
        }
    }

    /// The serving version of the primary model, if it may differ from the one loaded last.
    pub(crate) fn answering(&self) -> Option<Served> {
        match &self.state().who {
            Who::Own | Who::Nobody(_) | Who::Rollout(_) => None,
            Who::Before(served) => Some(served.clone()),
            Who::Team(team) => {
                let Part { loaded, meter, .. } = &team.parts[0];
                Some((Arc::clone(loaded), Arc::clone(meter)))
            }
        }
    }

    /// The served revision, whether any model is serving, and why the current spec is pending.
    pub(crate) fn report(&self) -> (u64, bool, String) {
        let state = self.state();
        let is_answering = !matches!(state.who, Who::Nobody(_));
        (state.revision, is_answering, state.lacking.clone())
    }

    fn settle(&self, who: Who, revision: u64) {
        *self.state() = State {
            who,
            revision,
            lacking: String::new(),
        };
    }

    /// Records why the current spec is pending. Pins `own`, the current primary version, because a later one may need other
    /// models.
    fn lack(&self, reason: String, own: Option<Served>) {
        let mut state = self.state();
        match (&mut state.who, own) {
            (Who::Nobody(known), _) => known.clone_from(&reason),
            (who @ (Who::Own | Who::Rollout(_)), Some(own)) => *who = Who::Before(own),
            (Who::Own | Who::Before(_) | Who::Team(_) | Who::Rollout(_), _) => {}
        }
        state.lacking = reason;
    }

    /// Ignores poisoning, because no code panics while it holds the lock.
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The ensemble, if it has models besides a fallback.
fn wanted(spec: &Deployment) -> Option<&Ensemble> {
    spec.ensemble
        .as_ref()
        .filter(|ensemble| !ensemble.members().is_empty())
}

/// Activates the current spec's models if all are loaded and compatible.
pub(crate) fn renew(
    catalog: &ControlState,
    replica_table: &ReplicaTable,
    (local, record): (&ServedDeployment, &DeploymentRecord),
) {
    let (spec, own) = (&record.spec, local.served());
    let who = match (wanted(spec), local.lineup.who()) {
        (None, who @ (Who::Own | Who::Rollout(_))) => Ok(who),
        // The primary model may have depended on other models' outputs.
        (None, Who::Before(_) | Who::Nobody(_) | Who::Team(_)) => match &own {
            Some((own, _)) if is_target(&own.version, &spec.own()) => Ok(Who::Own),
            _ => Err(format!("{} is not loaded yet", spec.own())),
        },
        (Some(ensemble), _) => {
            let known = local.lineup.team();
            assemble(catalog, replica_table, (spec, ensemble), known).map(Who::Team)
        }
    };
    match who {
        Ok(who) => local.lineup.settle(who, record.revision),
        Err(reason) => local.lineup.lack(reason, own),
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
    (spec, ensemble): (&Deployment, &Ensemble),
    known: Option<Arc<Team>>,
) -> Result<Arc<Team>, String> {
    let own = spec.own();
    let members = ensemble.members();
    let mut parts = Vec::with_capacity(members.len() + 1);
    for member in std::iter::once(&own).chain(members.into_iter().map(|(_, member)| member)) {
        let entry = entry(spec, member);
        let local = replica_table.local(&entry);
        let served = local.as_ref().and_then(|local| local.served());
        let Some((loaded, meter)) = served.filter(|(loaded, _)| is_target(&loaded.version, member)) else {
            let error = local.map(|local| local.error()).unwrap_or_default();
            let colon = if error.is_empty() { "" } else { ": " };
            return Err(format!("{member} is not loaded yet{colon}{error}"));
        };
        parts.push(Part { entry, loaded, meter });
    }
    let is_same = |known: &Arc<Team>| {
        let mut pairs = known.parts.iter().zip(&parts);
        known.spec == *spec && pairs.all(|(known, part)| Arc::ptr_eq(&known.loaded, &part.loaded))
    };
    if let Some(known) = known.filter(is_same) {
        return Ok(known);
    }
    let models: Vec<&Scorer> = parts.iter().map(|part| &part.loaded.model).collect();
    let versions: Vec<&ModelVersion> = parts.iter().map(|part| &part.loaded.version).collect();
    check_meanings(
        ensemble,
        &models.iter().map(|model| Meaning::of(model)).collect::<Vec<_>>(),
    )
    .and_then(|()| fitted(catalog, spec, &versions))
    .map(|front| {
        let spec = spec.clone();
        Arc::new(Team { spec, parts, front })
    })
    .map_err(|failure| failure.to_string())
}

/// Combines the versions into one; see [`reading::front`].
pub(super) fn fitted(
    catalog: &ControlState,
    spec: &Deployment,
    versions: &[&ModelVersion],
) -> Result<ModelVersion, Failure> {
    let service = versions.first().and_then(|own| reading::service(spec, own));
    let plan = service
        .map(|service| ServicePlan::declared(catalog, service))
        .transpose()?;
    let given = service.zip(plan.as_ref().map(ServicePlan::signature));
    reading::front(spec, versions, given.as_ref())
}

/// The type and names of a model's outputs.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Meaning {
    pub(super) output: Output,
    pub(super) outputs: Vec<String>,
    pub(super) classes: bool,
}

impl Meaning {
    pub(crate) fn of(model: &Scorer) -> Self {
        Self {
            output: model.output(),
            outputs: model.outputs().to_vec(),
            classes: model.gives_classes(),
        }
    }

    /// A human-readable description.
    pub(crate) fn text(&self) -> String {
        let output = match (self.classes, self.output) {
            (true, _) => "class probabilities",
            (false, Output::Probability) => "a probability",
            (false, Output::Number) => "a number",
            (false, Output::Cluster | Output::Class) => "a cluster or class index",
        };
        match self.outputs.as_slice() {
            [] => output.to_owned(),
            outputs => format!("{output} ({})", outputs.join(", ")),
        }
    }
}

/// Rejects final models whose outputs differ. `meanings` is in ensemble order; steps may have any output.
pub(super) fn check_meanings(ensemble: &Ensemble, meanings: &[Meaning]) -> Result<(), Failure> {
    let Some((own, others)) = meanings.split_first() else {
        return Ok(());
    };
    let is_average = matches!(ensemble.choice, Choice::Average { .. });
    if is_average && own.output == Output::Cluster && !own.classes {
        let reason = format!("an average of {} is meaningless", own.text());
        return Err(Failure::invalid("ensemble.average", reason));
    }
    let members = ensemble.members();
    let answering = members.iter().zip(others).skip(ensemble.steps.len());
    for ((field, member), meaning) in answering {
        if meaning != own {
            let reason = format!(
                "{member} returns {}, but the deployment's own model returns {}",
                meaning.text(),
                own.text()
            );
            return Err(Failure::invalid(format!("{field}.member"), reason));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
