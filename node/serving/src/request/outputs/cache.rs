//! The checked outputs of one replica table entry.
//!
//! Invariant: a version that is being replaced keeps the outputs that it has served with, because new outputs may belong to its
//! successor.

use std::sync::Arc;

use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::registry::ModelVersion;
use covey_state::serving::deployment::{Deployment, DeploymentRecord, Target};
use parking_lot::Mutex;

use super::check::is_fallback;
use super::{ModelResults, OutputPlan};
use crate::replicas::loaded::LoadedVersion;
use crate::replicas::queue_slot::replica_of;
use crate::replicas::replica_table::ServedDeployment;
use crate::request::ensemble::deployment_of;

/// The last plan, with the catalog that it is valid for.
#[derive(Default)]
pub(crate) struct OutputCache(Mutex<Option<(Arc<ControlState>, Arc<OutputPlan>)>>);

impl OutputCache {
    /// The plan for a single model; `None` if its deployment has no outputs. `local` is the model's entry.
    pub(crate) fn get(
        context: &Context,
        local: &ServedDeployment,
        name: &str,
        loaded: &LoadedVersion,
    ) -> Result<Option<Arc<OutputPlan>>, Failure> {
        let catalog = context.control.current();
        let record = catalog.deployments.get(deployment_of(name));
        let Some(record) = record.filter(|record| !record.spec.outputs.is_empty()) else {
            return Ok(None);
        };
        let mut cached = local.outputs.0.lock();
        let previous = cached
            .clone()
            .filter(|(_, plan)| is_same(plan.reader(), &loaded.version));
        if let Some((_, plan)) = previous.as_ref().filter(|(it, _)| Arc::ptr_eq(it, &catalog)) {
            return Ok(Some(Arc::clone(plan)));
        }
        let results = ModelResults {
            is_fallback: is_fallback(&record.spec, name),
            ..ModelResults::new(&record.spec, [&loaded.model])
        };
        let is_current = results.is_fallback || is_declared(record, &loaded.version);
        let checked = OutputPlan::new(&catalog, &record.spec, &loaded.version, &results);
        let plan = match (checked, previous) {
            (Ok(plan), None) => Arc::new(plan),
            (Ok(plan), Some(_)) if is_current => Arc::new(plan),
            (_, Some((_, previous))) => previous,
            // The version that the outputs were declared for is still loading.
            (Err(failure), None) => {
                return Err(Failure::Unavailable {
                    what: replica_of(name),
                    source: Some(failure.to_string().into()),
                });
            }
        };
        *cached = Some((Arc::clone(&catalog), Arc::clone(&plan)));
        Ok(Some(plan))
    }
}

fn is_same(one: &ModelVersion, other: &ModelVersion) -> bool {
    (&one.model, one.number) == (&other.model, other.number)
        && (&one.spec.service, one.spec.service_revision)
            == (&other.spec.service, other.spec.service_revision)
}

/// Whether a version may be the deployment's target or its rollout's candidate.
fn is_declared(record: &DeploymentRecord, version: &ModelVersion) -> bool {
    let Deployment { model, target, .. } = record.effective_spec();
    let mut targets = [target].into_iter().chain(record.candidate().map(|it| it.target));
    model == version.model
        && targets.any(|target| match target {
            Target::Alias(_) => true,
            Target::Version(number) => number == version.number,
        })
}
