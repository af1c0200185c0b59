//! Runs a replay on its coordinator: reads the log in partitions, checkpoints each, and writes the result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_features::prediction_log::{PAGE_BYTES, Reader, prediction_records};
use covey_proto::v1;
use covey_runtime::artifacts::{BatchCheckpoint, FinishedPartition, check_output_size};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::lineage;
use covey_runtime::memory::{self, Lease, LeaseOwner, Purpose};
use covey_runtime::running_jobs::ProgressGuard;
use covey_serving::ReplicaTable;
use covey_state::jobs::job::{FinishPrediction, Job};
use covey_state::jobs::replay::Replay;
use covey_state::machine::validation::{BATCH_CHUNKS_MAX, check_limit};
use covey_state::registry::VersionId;
use covey_state::{Command, Value};
use covey_training::Claim;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::comparison::{Batch, Comparison};
use super::layout::{self, Column};
use super::partition::{Partition, Position, Tally};
use super::quality::LabeledSample;
use super::result::ResultWriter;
use super::side::Sides;
use super::store::Store;
use super::{NAME, period, report, temporary};
use crate::throttle;

/// A partition ends after this many logged decisions. A node failure loses one partition's work.
const PARTITION_DECISIONS: u64 = 65_536;
/// It also ends once its rows have this many values.
const PARTITION_VALUES: usize = 1 << 18;
/// The most decisions that are compared at once.
const BATCH_ROWS: usize = 2_048;
/// The most batches that are being collected, one for each version and set of columns.
const OPEN_BATCHES_MAX: usize = 4;
/// The most earlier versions that stay loaded.
const LOADED_VERSIONS_MAX: usize = 4;
/// The time limit for one batch, or for loading a model.
const STEP_TIMEOUT: Duration = Duration::from_secs(600);
/// The purpose of the reserved memory, for error messages.
const REPLAYING: Purpose = Purpose {
    what: "this replay",
    hint: "choose a shorter period, or keep only the changed rows",
};

/// A replay whose models are loaded.
struct Runner<'a> {
    context: &'a Context,
    job: &'a Job,
    replay: &'a Replay,
    running: &'a ProgressGuard,
    /// The sides with the current version, and with each earlier one.
    current: Arc<Sides>,
    earlier: BTreeMap<u64, Arc<Sides>>,
    columns: Vec<Column>,
    reads_labels: bool,
    replica_table: ReplicaTable,
    memory: Lease,
    /// The number of logged decisions that have been read.
    done: u64,
}

/// Continues a claimed replay from its checkpoint, and ends it.
pub(crate) fn run<'a>(
    claim: &'a mut Claim,
    checkpoint: &'a mut BatchCheckpoint,
    running: &'a ProgressGuard,
) -> BoxFuture<'a, Result<(), Failure>> {
    Box::pin(async move {
        let context = &claim.context.clone();
        let job = &claim.job.clone();
        let replay = job
            .spec
            .replay()
            .ok_or_else(|| Failure::invalid("job", "it is not a replay"))?;
        running.set_stage("deriving", 0, 0);
        temporary::derive(context, &job.id, replay)
            .await
            .map_err(permanent)?;
        let mut runner = Runner::open(context, job, replay, running)
            .await
            .map_err(permanent)?;
        // A restore loses partitions, and each begins where the previous one ends.
        let kept = (0..)
            .take_while(|it| checkpoint.partitions.contains_key(it))
            .count() as u64;
        checkpoint.partitions.retain(|number, _| *number < kept);
        runner.done = checkpoint.rejected_rows();
        let mut next = match checkpoint.partitions.last_key_value() {
            Some((_, last)) => runner.load(last).await?.end.map(Some),
            None => Some(None),
        };
        while let Some(start) = next {
            let partition = runner.partition(start, None).await.map_err(permanent)?;
            next = partition.end.map(Some);
            let number = checkpoint.partitions.len();
            check_limit(number + 1, BATCH_CHUNKS_MAX as usize, "partitions of a replay")?;
            runner
                .commit(claim, checkpoint, number as u64, &partition)
                .await?;
        }
        running.set_stage("writing", 0, 0);
        let finish = runner.finish(claim, checkpoint).await?;
        temporary::remove(context, &job.id).await.map_err(permanent)?;
        claim.authorize().await?;
        claim.propose(Command::FinishPrediction(Box::new(finish))).await?;
        tracing::info!(job = job.id, "replay done");
        Ok(())
    })
}

/// A coordinator takes a rejection for the loss of its claim, and would leave the job to be tried forever.
fn permanent(failure: Failure) -> Failure {
    match failure {
        Failure::Rejected(_) if !failure.is_transient() => Failure::invalid("replay", failure.to_string()),
        other => other,
    }
}

fn step_caller() -> Caller {
    Caller::internal(NAME).restart(Instant::now() + STEP_TIMEOUT)
}

impl<'a> Runner<'a> {
    async fn open(
        context: &'a Context,
        job: &'a Job,
        replay: &'a Replay,
        running: &'a ProgressGuard,
    ) -> Result<Self, Failure> {
        let caller = &step_caller();
        let current = Sides::load(context, caller, &job.spec, None).await?;
        let has_default = replay
            .baseline
            .labels
            .as_ref()
            .is_some_and(|it| it.default.is_some());
        let has_labels =
            covey_drift::may_have_labels(context, caller, &replay.baseline.name, replay.from..replay.until)
                .await?;
        let budget = &context.memory.requests;
        Ok(Self {
            context,
            job,
            replay,
            running,
            columns: layout::columns(replay, &current),
            current: Arc::new(current),
            earlier: BTreeMap::new(),
            reads_labels: has_default || has_labels,
            replica_table: covey_serving::replica_table(context).await?,
            memory: budget
                .reserve_or_wait(LeaseOwner::unique(NAME), REPLAYING, PAGE_BYTES, caller.deadline)
                .await?,
            done: 0,
        })
    }

    /// Replays the log from `start`, until `end` if it is given, or else until the partition is full.
    async fn partition(
        &mut self,
        start: Option<Position>,
        end: Option<Option<Position>>,
    ) -> Result<Partition, Failure> {
        let range = period::log_range(self.replay, self.job.submitted_at);
        let mut reader = Reader::new(range)
            .with_fingerprints()
            .between(start, end.flatten());
        let mut partition = Partition {
            start,
            end: end.flatten(),
            ..Partition::default()
        };
        let mut open: Vec<Batch> = Vec::new();
        let mut read = 0;
        while let Some(mut record) = self.next(&mut reader).await? {
            read += record.rows.len() as u64;
            while record.rows.len() > BATCH_ROWS {
                let first = Batch {
                    rows: record.rows.take_first(BATCH_ROWS),
                    labels: record.labels.drain(..BATCH_ROWS).collect(),
                };
                self.compare(&first, &mut partition).await?;
            }
            match open.iter_mut().find(|it| it.accepts(&record.rows)) {
                Some(batch) => batch.append(record),
                None => open.push(record),
            }
            let full = open.iter().position(|it| it.rows.len() >= BATCH_ROWS / 2);
            if let Some(position) = full.or((open.len() > OPEN_BATCHES_MAX).then_some(0)) {
                self.compare(&open.remove(position), &mut partition).await?;
            }
            if end.is_none()
                && (read >= PARTITION_DECISIONS
                    || partition.rows.len() * self.columns.len() >= PARTITION_VALUES)
            {
                let (day, flush, ordinal) = reader.position();
                partition.end = Some((day, flush, ordinal.saturating_add(1)));
                break;
            }
        }
        for batch in open {
            self.compare(&batch, &mut partition).await?;
        }
        self.store(&step_caller()).check_unchanged().await?;
        let order = |row: &Vec<Value>| match &row[..2] {
            [Value::String(id), Value::Timestamp(at)] => Some((*at, id.clone())),
            _ => None,
        };
        partition.rows.sort_by_cached_key(order);
        Ok(partition)
    }

    async fn next(&self, reader: &mut Reader) -> Result<Option<Batch>, Failure> {
        let caller = &Caller::internal(NAME);
        if self.reads_labels {
            let found = reader.next_labelled(self.context, caller).await?;
            return Ok(found.map(|it| Batch {
                rows: it.rows,
                labels: it.labels,
            }));
        }
        let found = reader.next(self.context, caller).await?;
        Ok(found.map(|rows| Batch {
            labels: vec![None; rows.len()],
            rows,
        }))
    }

    async fn compare(&mut self, batch: &Batch, partition: &mut Partition) -> Result<(), Failure> {
        let started = Instant::now();
        let sides = self.sides(&batch.rows.version).await?;
        let width =
            batch.rows.features.len() + sides.before.plan.names.len() + 2 * sides.after.plan.names.len();
        let outputs = sides.after.columns().len() * self.replay.thresholds.len().max(1);
        let held = memory::estimate_table(partition.rows.len(), self.columns.len())
            + size_of_val(partition.labeled.as_slice()) as u64;
        self.memory.resize(
            REPLAYING,
            PAGE_BYTES + held + memory::estimate_table(batch.rows.len(), width + outputs),
        )?;
        let caller = step_caller();
        let comparison = Comparison {
            store: self.store(&caller),
            sides: &sides,
            columns: &self.columns,
            labels: &period::log_range(self.replay, self.job.submitted_at).rule,
            now: self.job.submitted_at,
        };
        comparison.add(batch, partition).await?;
        self.done += batch.rows.len() as u64;
        let estimate = self.job.spec.batch.as_ref().map_or(0, |it| it.rows);
        self.running.report(v1::JobProgress {
            stage: "replaying".to_owned(),
            done: self.done,
            total: if estimate >= self.done { estimate } else { 0 },
            rows: estimate.max(self.done),
            ..v1::JobProgress::default()
        });
        throttle::pause_while_busy(started.elapsed(), || self.replica_table.waiting() > 0).await;
        tokio::task::yield_now().await;
        Ok(())
    }

    fn store<'s>(&'s self, caller: &'s Caller) -> Store<'s> {
        Store {
            context: self.context,
            caller,
            job: &self.job.id,
            replay: self.replay,
        }
    }

    /// The sides for the decisions of a version. Those of the current one stand in if it is gone, or does not fit the outputs.
    async fn sides(&mut self, version: &VersionId) -> Result<Arc<Sides>, Failure> {
        let current = &self.current.before.version;
        if version == current || version.model != current.model {
            return Ok(Arc::clone(&self.current));
        }
        if let Some(sides) = self.earlier.get(&version.number) {
            return Ok(Arc::clone(sides));
        }
        let sides =
            match Sides::load(self.context, &step_caller(), &self.job.spec, Some(version.number)).await {
                Ok(sides) => Arc::new(sides),
                Err(failure) if failure.is_transient() => return Err(failure),
                Err(Failure::NotFound { .. } | Failure::Invalid { .. } | Failure::Rejected(_)) => {
                    Arc::clone(&self.current)
                }
                Err(failure) => return Err(failure),
            };
        if self.earlier.len() >= LOADED_VERSIONS_MAX {
            self.earlier.pop_first();
        }
        self.earlier.insert(version.number, Arc::clone(&sides));
        Ok(sides)
    }

    /// Stores a partition and checkpoints it. Its count of rejected rows is that of its logged decisions.
    async fn commit(
        &self,
        claim: &mut Claim,
        checkpoint: &mut BatchCheckpoint,
        number: u64,
        partition: &Partition,
    ) -> Result<(), Failure> {
        let group = self.context.groups.group_of_name(&self.job.id);
        let file = self
            .context
            .artifacts
            .store_in(group, "partition.cbor", partition.to_bytes().into())
            .await?;
        let rejected = partition.tally.logged;
        checkpoint
            .partitions
            .insert(number, FinishedPartition { file, rejected });
        checkpoint.failed_attempts = None;
        check_output_size(
            &self.job.id,
            checkpoint.partitions.values().map(|it| it.file.bytes).sum(),
        )?;
        claim.advance(checkpoint.to_bytes(), 0.0).await?;
        fail::fail_point!("replay::partition");
        Ok(())
    }

    async fn load(&self, stored: &FinishedPartition) -> Result<Partition, Failure> {
        let bytes = self.context.artifacts.of(&self.job.id).load(&stored.file).await?;
        Partition::from_bytes(&bytes)
    }

    /// Whether a prediction in the rows of a partition has been erased, or has expired.
    async fn has_lost_rows(&self, partition: &Partition) -> Result<bool, Failure> {
        let ids: Vec<String> = partition.rows.iter().map(|row| layout::text(&row[0])).collect();
        let records =
            prediction_records(self.context, &step_caller(), &self.replay.baseline.name, &ids).await?;
        Ok(records.iter().any(Option::is_none))
    }

    /// Adds up the partitions, and stores the result.
    async fn finish(
        &mut self,
        claim: &mut Claim,
        checkpoint: &mut BatchCheckpoint,
    ) -> Result<FinishPrediction, Failure> {
        let mut tally = Tally::default();
        let mut labeled = LabeledSample::default();
        for (number, stored) in checkpoint.partitions.clone() {
            let mut partition = self.load(&stored).await?;
            if self.has_lost_rows(&partition).await? {
                partition = self
                    .partition(partition.start, Some(partition.end))
                    .await
                    .map_err(permanent)?;
                self.commit(claim, checkpoint, number, &partition).await?;
            }
            tally.merge(partition.tally, self.replay.has_default_segments)?;
            labeled.extend(partition.labeled);
        }
        let mut report = report::report(self.replay, &self.current, &tally, &labeled)?;
        drop(labeled);
        let provenance = lineage::of_replay(self.context, &step_caller(), &self.job.spec).await?;
        if let [(_, label)] = Vec::from_iter(provenance.labels).as_slice() {
            report.label.clone_from(label);
        }
        let mut writer = ResultWriter::new(&self.columns, &tally, &report)?;
        for stored in checkpoint.partitions.values() {
            let partition = self.load(stored).await?;
            writer.write(&partition.rows)?;
            self.memory.resize(REPLAYING, PAGE_BYTES + writer.memory())?;
        }
        let id = self.job.id.clone();
        let group = self.context.groups.group_of_name(&id);
        let output = self
            .context
            .artifacts
            .store_in(group, &format!("{id}.parquet"), writer.finish()?)
            .await?;
        // The job's metrics and its run are not masked, so they have no count that depends on a value.
        Ok(FinishPrediction {
            id,
            epoch: claim.job.epoch,
            metrics: [("rows".to_owned(), tally.logged as f64)].into(),
            output,
            parts: Vec::new(),
        })
    }
}
