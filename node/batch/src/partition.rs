//! Runs predictions for one partition in small slices, yielding to online requests between them.
//!
//! Invariant: a partition's output depends only on the job. Memory use is bounded by one partition's output plus a few rows.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arrow_array::RecordBatch;
use covey_features::consistency::Freshness;
use covey_features::{completeness, plan, snapshot};
use covey_files::chunks::ParquetChunkWriter;
use covey_registry::registry::external;
use covey_runtime::artifacts::FinishedPartition;
use covey_runtime::caller::{Caller, DEADLINE_DEFAULT};
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{LeaseOwner, Purpose};
use covey_runtime::service_plan::ServicePlan;
use covey_serving::{ModelSelection, PinnedDeployment, PredictQuery, ReplicaTable};
use covey_state::GroupId;
use covey_state::jobs::job::{BatchPrediction, Job};
use covey_state::registry::VersionId;
use tokio::time::Instant;

use super::inputs::{InputColumns, text_bytes};
use super::layout::{Layout, RowPredictions};
use super::row_file::{RowFile, unreadable};
use super::worker::abandoned;
use super::{NAME, input_types, stored_features, throttle};

/// The purpose of the reserved memory, for error messages.
pub(super) const READING: Purpose = Purpose {
    what: "predicting for the rows of this file",
    hint: "write it with smaller row groups and shorter strings",
};
/// How long a partition waits for memory.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum string bytes per batch of rows. A single row may exceed it.
const TEXT_BYTES_MAX: u64 = 16 << 20;
/// The file name of partition outputs.
const PARTITION_FILE: &str = "piece.parquet";

/// A job whose input file and model are loaded on this node.
pub(super) struct LoadedJob {
    id: String,
    /// The group of the job, whose members store its partitions.
    group: GroupId,
    batch: BatchPrediction,
    file: RowFile,
    inputs: InputColumns,
    pinned: PinnedDeployment,
    layout: Layout,
    replica_table: ReplicaTable,
}

impl LoadedJob {
    /// Fetches the file and the model of a job.
    pub(super) async fn open(context: &Context, job: Job) -> Result<Self, Failure> {
        let caller = Caller::internal(NAME);
        let batch = job.spec.batch;
        let mut batch = batch.ok_or_else(|| Failure::invalid("job", "it is not a batch prediction"))?;
        let selection = ModelSelection {
            primary: VersionId {
                model: job.spec.model,
                number: batch.version,
            },
            service: batch.service.clone(),
            deployment: batch.pinned_deployment.clone(),
        };
        let pinned = PinnedDeployment::load(context, &caller, &selection).await;
        let pinned = pinned.map_err(external::map_node_rejection)?;
        let file = RowFile::open(context, &job.id, &batch.file).await?;
        // Loading the model may have used up the first deadline.
        let caller = Caller::internal(NAME);
        let set = (job.spec.dataset.as_str(), job.spec.dataset_version);
        batch.raw = stored_features::is_raw(context, &caller, set, &batch, &file, &pinned).await?;
        let types = input_types(context, pinned.version(), batch.raw)?;
        Ok(Self {
            group: context.groups.group_of_name(&job.id),
            inputs: InputColumns::new(&types, &batch, job.submitted_at, file.head())?,
            layout: Layout::new(file.schema(), pinned.outputs(), &pinned.output_columns()),
            replica_table: covey_serving::replica_table(context).await?,
            id: job.id,
            batch,
            file,
            pinned,
        })
    }

    /// Runs a partition while `is_wanted` holds, and stores its rows with their predictions.
    pub(super) async fn predict(
        &self,
        context: &Context,
        number: u64,
        is_wanted: &(impl Fn() -> bool + Sync),
    ) -> Result<FinishedPartition, Failure> {
        let first = number.saturating_mul(self.batch.partition_rows);
        let rows = first..(first.saturating_add(self.batch.partition_rows)).min(self.batch.rows);
        if rows.is_empty() {
            return Err(Failure::invalid(
                "piece",
                format!("there is no partition {number}"),
            ));
        }
        let read_bytes = self.file.memory_bytes(&rows);
        let budget = &context.memory.requests;
        let holder = LeaseOwner::unique(NAME);
        let request = holder.request;
        let until = Instant::now() + MEMORY_TIMEOUT;
        let memory = budget.reserve_or_wait(holder, READING, read_bytes, until);
        let memory = memory.await?;
        let plan = self.feature_plan(context).await?;
        let views = plan.as_deref().map(completeness::views_of).unwrap_or_default();
        let pin = || freshness(context, plan.as_deref());
        let freshness = completeness::when_complete(context, &Caller::internal(NAME), &views, pin).await?;
        let pinned_at = context.clock.now();
        let job = self.current_job(context).await?;
        self.file.fetch(&rows).await?;
        let compute = &context.compute;
        let file = self.file.clone();
        let step = self.file.step_rows();
        let mut reader = compute.run(move || file.read(rows)).await?;
        let mut writer = ParquetChunkWriter::new(self.layout.schema())?;
        let mut rejected = 0;
        loop {
            let next = move || {
                fail::fail_point!("batch::step");
                let batch = reader.next(step);
                (reader, batch)
            };
            let (rest, batch) = compute.run(next).await;
            reader = rest;
            let Some(batch) = batch.map_err(|error| unreadable(&error))? else {
                break;
            };
            for batch in split(batch) {
                let partition = (request, &freshness, job.as_ref());
                let predictions = self.predict_batch(context, &batch, partition, is_wanted);
                let predictions = predictions.await?;
                rejected += predictions.rejected_rows();
                let batch = self.layout.batch(&batch, &predictions, self.batch.version)?;
                let write = move || writer.write(&batch).map(|()| writer);
                writer = compute.run(write).await?;
                memory.resize(READING, read_bytes + writer.memory() as u64)?;
            }
        }
        // Another attempt takes a new snapshot.
        completeness::check_since(context, &views, pinned_at).map_err(|failure| Failure::Unavailable {
            what: format!("partition {number}"),
            source: Some(Box::new(failure)),
        })?;
        let bytes = compute.run(move || writer.finish()).await?;
        let file = context
            .artifacts
            .store_in(self.group, PARTITION_FILE, bytes)
            .await?;
        Ok(FinishedPartition { file, rejected })
    }

    /// Runs predictions for a batch. Memory is reserved under the partition's request id, so a batch that can never fit fails
    /// permanently.
    async fn predict_batch(
        &self,
        context: &Context,
        batch: &RecordBatch,
        (request, freshness, job): (u128, &Freshness, Option<&Arc<Job>>),
        is_wanted: &(impl Fn() -> bool + Sync),
    ) -> Result<RowPredictions, Failure> {
        let caller = || Caller::new(request, NAME, Instant::now() + DEADLINE_DEFAULT);
        let reservation = caller();
        reservation.reserve(&context.memory.requests, READING, self.inputs.memory_bytes(batch))?;
        let inputs = self.inputs.clone();
        let rows = batch.clone();
        let parsed = context.compute.run(move || inputs.parse(&rows)).await?;
        let mut predictions = RowPredictions::new(parsed.errors.clone(), self.pinned.outputs().len());
        for first in (0..batch.num_rows()).step_by(throttle::SLICE_ROWS) {
            if !is_wanted() {
                return Err(abandoned());
            }
            let started = Instant::now();
            let (rows, table, at) =
                parsed.valid_rows(first..(first + throttle::SLICE_ROWS).min(batch.num_rows()));
            if !rows.is_empty() {
                let deployment = &self.batch.deployment;
                let raw = self.batch.raw;
                let query = PredictQuery::from_rows(deployment, (table, raw), at, freshness.clone());
                let caller = caller().in_batch_job(job);
                let predicted = self.pinned.predict(context, &caller, &query, is_wanted);
                predictions.add(&rows, predicted.await?);
            }
            throttle::pause_while_busy(started.elapsed(), || self.replica_table.waiting() > 0).await;
        }
        Ok(predictions)
    }

    /// The job with its current owner, which a transfer may have changed; `None` if no owner is checked.
    async fn current_job(&self, context: &Context) -> Result<Option<Arc<Job>>, Failure> {
        if self.batch.raw || !context.checks_owners() {
            return Ok(None);
        }
        let job = covey_training::job(context, &Caller::internal(NAME), &self.id).await?;
        Ok(Some(Arc::new(job)))
    }

    /// The plan by which the model's features are read; `None` if the rows have its inputs.
    async fn feature_plan(&self, context: &Context) -> Result<Option<Arc<ServicePlan>>, Failure> {
        match self.pinned.version().spec.pinned_service() {
            Some(service) if !self.batch.raw => {
                let caller = Caller::internal(NAME);
                Ok(Some(plan::resolve(context, &caller, service).await?))
            }
            _ => Ok(None),
        }
    }
}

/// The read consistency for features, which includes all earlier writes. Queries the leaders once per partition.
async fn freshness(context: &Context, plan: Option<&ServicePlan>) -> Result<Freshness, Failure> {
    let Some(plan) = plan else {
        return Ok(Freshness::Local);
    };
    let groups: BTreeSet<GroupId> = plan
        .views
        .iter()
        .flat_map(|view| view.view.span.roots())
        .collect();
    let points = snapshot::pin(context, &Caller::internal(NAME), groups).await?;
    Ok(Freshness::AtLeast(points))
}

/// Halves a batch until each part's strings fit the limit. A small file may repeat a long string in every row.
fn split(batch: RecordBatch) -> Vec<RecordBatch> {
    let strings: u64 = batch.columns().iter().map(|column| text_bytes(column)).sum();
    let rows = batch.num_rows();
    if strings <= TEXT_BYTES_MAX || rows < 2 {
        return vec![batch];
    }
    let half = rows / 2;
    let mut parts = split(batch.slice(0, half));
    parts.extend(split(batch.slice(half, rows - half)));
    parts
}

#[cfg(test)]
mod tests {
    use arrow_array::{ArrayRef, StringArray};

    use super::*;

    #[test]
    fn batches_with_long_strings_are_split() {
        let rows = |bytes: usize, rows: usize| {
            let strings: ArrayRef = Arc::new(StringArray::from(vec!["k".repeat(bytes); rows]));
            let parts = split(RecordBatch::try_from_iter([("text", strings)]).unwrap());
            parts.iter().map(RecordBatch::num_rows).collect::<Vec<_>>()
        };
        assert_eq!(rows(10, 1_000), [1_000]);
        assert_eq!(rows(1 << 20, 33), [16, 8, 9]);
        assert_eq!(rows(20 << 20, 1), [1]);
    }
}
