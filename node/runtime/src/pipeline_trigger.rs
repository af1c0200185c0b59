//! Starts pipeline runs. Drift monitors, schedules and the API record a run here, and the training crate executes it.

use std::time::Duration;

use covey_state::machine::output::CommandOutput;
use covey_state::{Command, Digest, Timestamp};
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::caller::Caller;
use crate::context::Context;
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
) -> BoxFuture<'a, Result<u64, Failure>> {
    Box::pin(async move {
        let catalog = context.control.current();
        let pipeline = catalog
            .pipelines
            .get(name)
            .ok_or_else(|| context.control.missing("pipeline", name))?
            .clone();
        let command = Command::StartPipeline {
            pipeline,
            trigger,
            as_of,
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

/// A caller for a driver, with a request id that is derived from the operation. So a repetition, even by another node, repeats
/// the same request.
pub fn deterministic_caller(what: &str, by: &str) -> Caller {
    let digest = Digest::of(what.as_bytes());
    let mut number = [0; 16];
    number.copy_from_slice(&digest.as_bytes()[..16]);
    Caller::new(u128::from_be_bytes(number), by, Instant::now() + PART_LIMIT)
}
