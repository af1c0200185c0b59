//! Starts pipeline runs. Drift monitors, schedules and the API record a run here, and the training crate executes it.

use std::time::Duration;

use covey_state::jobs::pipeline::Cause;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::wrong_state;
use covey_state::{ClusterFeature, Command, Digest, Timestamp};
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::caller::Caller;
use crate::context::Context;
use crate::control::ControlState;
use crate::error::Failure;

/// The time limit for one part of a run, after which the part is retried.
const PART_LIMIT: Duration = Duration::from_secs(120);

/// Starts a run and returns its number. Rejected while another run is open, and during the cooldown.
pub fn start<'a>(
    context: &'a Context,
    caller: &'a Caller,
    name: &'a str,
    as_of: Timestamp,
    trigger: String,
    cause: Cause,
) -> BoxFuture<'a, Result<u64, Failure>> {
    Box::pin(async move {
        let catalog = context.control.current();
        let pipeline = catalog
            .pipelines
            .get(name)
            .ok_or_else(|| context.control.missing("pipeline", name))?
            .clone();
        let stores_causes = catalog.version().supports(ClusterFeature::RetrainingLoop);
        if let Some(deployment) = &pipeline.deployment {
            check_no_rollout(&catalog, name, deployment)?;
        }
        let command = Command::StartPipeline {
            pipeline,
            trigger,
            as_of,
            cause: stores_causes.then_some(cause),
        };
        let id = caller.request_part(0);
        let response = context
            .groups
            .propose(caller, context.groups.group_of_name(name), id, command)
            .await?;
        match response.response {
            CommandOutput::Number(number) => Ok(number),
            other => Err(Failure::internal(
                "starting a pipeline",
                format!("unexpected response {other:?}"),
            )),
        }
    })
}

/// Rejects a run while the pipeline's deployment has a rollout, which a promotion would replace.
fn check_no_rollout(catalog: &ControlState, pipeline: &str, deployment: &str) -> Result<(), Failure> {
    let record = catalog.deployments.get(deployment);
    let Some(rollout) = record.and_then(|it| it.progress.as_ref()?.current.as_ref()) else {
        return Ok(());
    };
    let state = format!("on hold while version {} is being rolled out", rollout.version);
    let hint = "wait for the rollout, or end it with `covey rollout`";
    Err(Failure::Rejected(wrong_state("pipeline", pipeline, state, hint)))
}

/// A caller for a driver, with a request id that is derived from the operation. So a repetition, even by another node, repeats
/// the same request.
pub fn deterministic_caller(what: &str, by: &str) -> Caller {
    let digest = Digest::of(what.as_bytes());
    let mut number = [0; 16];
    number.copy_from_slice(&digest.as_bytes()[..16]);
    Caller::new(u128::from_be_bytes(number), by, Instant::now() + PART_LIMIT)
}
