//! `Features.BuildDataset`: submits a build and streams its progress.

use covey_auth::PiiPolicy;
use covey_datasets::dataset::{self, job};
use covey_http::masking;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::governance::lineage::Owner;
use covey_state::jobs::dataset::{DatasetSpec, Spine};
use tokio::sync::mpsc::Sender;
use tonic::Status;

/// A validated build request.
pub(super) struct BuildRequest {
    pub(super) spec: DatasetSpec,
    /// The rows per part; 0 lets the planner choose.
    pub(super) part_rows: u64,
    pub(super) no_wait: bool,
}

type ProgressSender = Sender<Result<v1::BuildDatasetProgress, Status>>;

/// Builds a training set and reports progress to the caller. Returns the last message.
pub(super) async fn build(
    ctx: &Context,
    caller: &Caller,
    request: BuildRequest,
    pii_policy: &PiiPolicy,
    sender: &ProgressSender,
) -> Result<v1::BuildDatasetProgress, Failure> {
    let BuildRequest {
        spec,
        part_rows,
        no_wait,
    } = request;
    let message = |job: &str, rows_done: u64, rows_total: u64| v1::BuildDatasetProgress {
        rows_done,
        rows_total,
        job: job.to_owned(),
        ..Default::default()
    };
    // If the queue is full, this message is dropped; the next one has newer numbers.
    let report = |job: &str, done: u64, total: u64| drop(sender.try_send(Ok(message(job, done, total))));
    let is_hidden = |owner: Owner<'_>, column: &str| pii_policy.hides(owner, column);
    let unflushed = match &spec.spine {
        Spine::Served { deployment, .. } => covey_drift::flush_predictions(ctx, caller, deployment).await,
        _ => None,
    };
    let mut id = String::new();
    let (manifest, mut warnings) = if job::is_supported(ctx) || no_wait || part_rows > 0 {
        let part_rows = Some(part_rows).filter(|rows| *rows > 0);
        id = tokio::select! {
            id = job::submit(ctx, caller, spec, dataset::BuildOptions { part_rows, ..Default::default() }, &is_hidden) => id?,
            // Counting the examples can take long, and there is no job to cancel yet.
            () = sender.closed() => return Ok(message("", 0, 0)),
        };
        if no_wait {
            return Ok(message(&id, 0, 0));
        }
        let progress = |done, total| report(&id, done, total);
        tokio::select! {
            built = job::wait(ctx, caller, &id, &progress) => built?,
            // The job continues without its caller.
            () = sender.closed() => return Ok(message(&id, 0, 0)),
        }
    } else {
        dataset::build(
            ctx,
            caller,
            spec,
            dataset::BuildOptions::default(),
            &is_hidden,
            |done, total| report("", done, total),
        )
        .await?
    };
    warnings.extend(unflushed);
    warnings.extend(dataset::source_history::warnings(ctx, &manifest).await);
    warnings.extend(dataset::null_features::warnings(ctx, &manifest, &[]).await);
    let last = message(&id, manifest.rows, manifest.rows);
    // The build may have outlasted the request's deadline.
    let lookup = Caller::internal("lineage");
    let hidden = pii_policy.hidden_in_dataset(ctx, &lookup, &manifest).await?;
    Ok(v1::BuildDatasetProgress {
        warnings,
        manifest: Some(masking::dataset(manifest, hidden)),
        ..last
    })
}
