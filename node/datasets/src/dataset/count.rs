//! Counts the examples that a build would have, without computing their features.

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::jobs::dataset::DatasetSpec;
use futures::future::BoxFuture;

use super::examples::ExampleSource;
use super::inputs::{Build, BuildInputs, BuildOptions};
use super::with_step_deadline;

/// The size of a spine.
#[derive(Debug, Clone, Copy)]
pub struct ExampleCount {
    pub rows: u64,
    /// For a grid: the time of the newest row of its view. All later labels are zero.
    pub newest_event: Option<Timestamp>,
}

/// Scans the spine once. The caller authorizes the read.
pub fn count_examples<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    mut spec: DatasetSpec,
    options: BuildOptions,
) -> BoxFuture<'a, Result<ExampleCount, Failure>> {
    Box::pin(async move {
        let caller = &with_step_deadline(caller);
        let inputs = BuildInputs::pin(ctx, caller, &mut spec, options, &|_, _| false).await?;
        let build = Build {
            ctx,
            caller,
            spec: &spec,
            inputs: &inputs,
        };
        let census = ExampleSource::census(build, u64::MAX).await?;
        Ok(ExampleCount {
            rows: census.rows,
            newest_event: census.newest_event,
        })
    })
}
