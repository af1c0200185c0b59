//! Deploys and removes models by their names alone, as a model repository does.

use std::time::Duration;

use covey_proto::v1;
use covey_proto::v1::deployment_spec::Target;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::serving::deployment::Deployment;
use tokio::time::Instant;

use crate::{apply, list, remove};

/// The alias that is served if the model has it.
const ALIAS: &str = "champion";
/// How often replica readiness is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The deployment that loading a model creates; `None` if there is one of that name. It follows the alias `champion`, or has the
/// newest version if there is no such alias.
pub async fn deployment_to_load(
    context: &Context,
    caller: &Caller,
    name: &str,
) -> Result<Option<Deployment>, Failure> {
    if context.control.current().deployments.contains_key(name) {
        return Ok(None);
    }
    let model = registry::model(context, caller, name).await?;
    let target = match registry::alias(context, caller, name, ALIAS).await? {
        Some(_) => Target::Alias(ALIAS.to_owned()),
        None if model.newest_version() > 0 => Target::Version(model.newest_version()),
        None => return Err(Failure::not_found("model version", format!("{name}@1"))),
    };
    let spec = v1::DeploymentSpec {
        name: name.to_owned(),
        model: name.to_owned(),
        target: Some(target),
        ..v1::DeploymentSpec::default()
    };
    Ok(Some(Deployment::try_from(spec)?))
}

/// Applies the result of [`deployment_to_load`], and waits until a replica is ready.
pub async fn load(
    context: &Context,
    caller: &Caller,
    name: &str,
    new: Option<Deployment>,
) -> Result<(), Failure> {
    if let Some(spec) = new {
        apply(context, caller, spec).await?;
    }
    wait_until_ready(context, caller, name).await
}

/// Removes the named deployment, and waits until it is gone from this node's catalog.
pub async fn unload(context: &Context, caller: &Caller, name: &str) -> Result<(), Failure> {
    if !context.control.current().deployments.contains_key(name) {
        return Err(context.control.missing("deployment", name));
    }
    remove(context, caller, name.to_owned()).await?;
    let gone = context
        .control
        .wait_for(|catalog| !catalog.deployments.contains_key(name), caller.deadline);
    gone.await.map(drop)
}

/// Waits until a replica is ready, or reports why it cannot be.
async fn wait_until_ready(context: &Context, caller: &Caller, name: &str) -> Result<(), Failure> {
    let mut error = String::new();
    while Instant::now() < caller.deadline {
        let deployments = list(context, caller, name).await?;
        let replicas = || deployments.iter().flat_map(|deployment| &deployment.replicas);
        if replicas().any(|replica| replica.state == "ready") {
            return Ok(());
        }
        let errors = replicas().map(|replica| &replica.error);
        error = errors
            .max_by_key(|error| error.len())
            .cloned()
            .unwrap_or_default();
        // Ensemble members load one at a time, so a member that is still missing is not an error.
        let catalog = context.control.current();
        let deployment = catalog.deployments.get(name);
        if !error.is_empty() && deployment.is_none_or(|record| record.spec.ensemble.is_none()) {
            break;
        }
        // sleep: no event reports that a replica on another node is ready.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if error.is_empty() {
        let what = format!("loading `{name}`");
        return Err(Failure::DeadlineExceeded { what });
    }
    Err(Failure::Unavailable {
        what: format!("deployment `{name}`"),
        source: Some(error.into()),
    })
}
