//! Coordinates batch predictions for the groups that this node leads: assigns, checkpoints and merges partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_proto::node::v1 as node_v1;
use covey_proto::v1;
use covey_runtime::artifacts::{BatchCheckpoint, FinishedPartition};
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain, is_limit};
use covey_runtime::group_client::LedGroups;
use covey_runtime::running_jobs::ProgressGuard;
use covey_state::job::BatchPrediction;
use covey_state::registry::Artifact;
use covey_state::{Command, NodeId, Record};
use covey_training::{Claim, unfinished};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::task::{Id, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tonic::Code;

use super::merge;
use super::scheduler::PartitionScheduler;

/// How often the groups are checked for unfinished jobs.
const JOB_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval for checkpointing finished partitions and assigning work to idle nodes.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for a partition. It can be generous, because a broken connection reveals a lost node.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(3600);
/// An attempt ends after this many consecutive partition failures.
const FAILURES_MAX: usize = 20;
/// A job fails after this many attempts without progress, which takes about seven hours.
const FAILED_ATTEMPTS_MAX: u32 = 50;
/// The bounds of the exponential backoff between attempts.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(600);

/// Coordinates the jobs of the groups that this node leads, until the future is dropped.
pub async fn run_coordinators(context: Context) {
    let mut groups = LedGroups::new(context.groups.clone());
    let (mut coordinators, mut jobs) = (JoinSet::new(), BTreeMap::<Id, String>::new());
    let mut ticks = interval(JOB_POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        while let Some(ended) = coordinators.try_join_next_with_id() {
            let id = match ended {
                Ok((id, ())) => id,
                Err(error) => {
                    tracing::error!(%error, "batch coordinator failed");
                    error.id()
                }
            };
            jobs.remove(&id);
        }
        if context.jobs.is_stopped() {
            continue;
        }
        for group in groups.poll_changed() {
            for job in unfinished(&context, group, |open| matches!(open, Record::Number(_))).await {
                if !jobs.values().any(|known| *known == job) {
                    let coordinator = coordinators.spawn(coordinate(context.clone(), job.clone()));
                    jobs.insert(coordinator.id(), job);
                }
            }
        }
    }
}

/// Claims a job and works on it until it ends, or until another node has it.
async fn coordinate(context: Context, id: String) {
    let claim = match Claim::acquire(&context, &id).await {
        Ok(claim) => claim,
        Err(error) => {
            tracing::warn!(job = id, %error, "failed to claim job");
            return;
        }
    };
    let batch = claim.job.spec.batch.clone();
    let batch = batch.ok_or_else(|| Failure::invalid("job", "it is not a batch prediction"));
    let checkpoint = BatchCheckpoint::from_bytes(&claim.job.checkpoint);
    let (batch, checkpoint) = match batch.and_then(|batch| Ok((batch, checkpoint?))) {
        Ok(loaded) => loaded,
        Err(error) => return claim.handle_error(&error).await,
    };
    let mut coordinator = Coordinator {
        claim,
        batch,
        checkpoint,
        is_committed: true,
    };
    if let Err(error) = coordinator.run().await {
        let error = coordinator.record_failed_attempt(error).await;
        coordinator.claim.handle_error(&error).await;
    }
}

/// A claimed job.
struct Coordinator {
    claim: Claim,
    batch: BatchPrediction,
    checkpoint: BatchCheckpoint,
    /// Whether all finished partitions are in the job's record.
    is_committed: bool,
}

/// A node's result for a partition.
type PartitionResult = (NodeId, u64, Result<FinishedPartition, Failure>);

impl Coordinator {
    async fn run(&mut self) -> Result<(), Failure> {
        let (job, pieces) = (&self.claim.job, self.batch.chunk_count());
        let (epoch, done) = (job.epoch, self.checkpoint.partitions.len());
        tracing::info!(
            job = job.id,
            epoch,
            done,
            pieces,
            "coordinating a batch prediction"
        );
        let running = self.claim.context.jobs.begin(&job.id, self.progress());
        tokio::select! {
            // sleep: backs off after failed attempts.
            () = sleep(backoff_after(self.checkpoint.failed_attempts)) => {}
            () = self.claim.revoked() => return Ok(()),
        }
        if !self.predict(&running).await? {
            tracing::info!(job = self.claim.job.id, "batch prediction stopped here");
            return Ok(());
        }
        running.report(v1::JobProgress {
            stage: "writing".to_owned(),
            rows: self.batch.rows,
            ..v1::JobProgress::default()
        });
        let files = self
            .checkpoint
            .partitions
            .values()
            .map(|partition| partition.file.clone());
        let written = tokio::select! {
            written = merge::write(&self.claim.context, &self.claim.job.id, files.collect()) => written?,
            () = self.claim.revoked() => return Ok(()),
        };
        self.finish(written).await
    }

    /// Runs all missing partitions. Returns false if the job was cancelled or claimed by another node.
    async fn predict(&mut self, running: &ProgressGuard) -> Result<bool, Failure> {
        let is_missing = |partition: &u64| !self.checkpoint.partitions.contains_key(partition);
        let mut scheduler = PartitionScheduler::new((0..self.batch.chunk_count()).filter(is_missing));
        let mut in_flight: FuturesUnordered<BoxFuture<'static, PartitionResult>> = FuturesUnordered::new();
        let (mut ticks, mut failures) = (interval(CHECKPOINT_INTERVAL), 0);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let watched = self.claim.clone();
        let mut claim_lost = std::pin::pin!(watched.revoked());
        while (self.checkpoint.partitions.len() as u64) < self.batch.chunk_count() {
            let nodes = nodes(&self.claim.context);
            while let Some((node, partition)) = scheduler.assign(&nodes, Instant::now()) {
                in_flight.push(
                    run_partition(
                        self.claim.context.clone(),
                        self.claim.job.id.clone(),
                        node,
                        partition,
                    )
                    .boxed(),
                );
            }
            tokio::select! {
                Some((node, partition, result)) = in_flight.next() => match result {
                    Ok(done) => {
                        (failures, self.checkpoint.failed_attempts) = (0, None);
                        scheduler.finished(node);
                        self.checkpoint.partitions.entry(partition).or_insert(done);
                        self.is_committed = false;
                        running.report(self.progress());
                    }
                    Err(error) if is_permanent(&error) => return Err(error),
                    Err(error) => {
                        tracing::warn!(%node, job = self.claim.job.id, %error, "reassigning a failed partition");
                        scheduler.failed(node, Instant::now());
                        failures += 1;
                        if failures >= FAILURES_MAX {
                            self.commit().await?;
                            return Err(error);
                        }
                    }
                },
                _ = ticks.tick() => self.commit().await?,
                () = &mut claim_lost => return Ok(false),
            }
        }
        self.commit().await?;
        Ok(true)
    }

    /// Counts an attempt that ended with a transient error. After too many without progress, the error becomes permanent.
    async fn record_failed_attempt(&mut self, error: Failure) -> Failure {
        if !error.is_transient() {
            return error;
        }
        let failed_attempts = self.checkpoint.failed_attempts.unwrap_or(0) + 1;
        if failed_attempts >= FAILED_ATTEMPTS_MAX {
            let last = chain(&error);
            let what = format!("each of {failed_attempts} attempts to resume (last error: {last})");
            return Failure::internal(what, error);
        }
        self.checkpoint.failed_attempts = Some(failed_attempts);
        if let Err(second) = self.claim.advance(self.checkpoint.to_bytes(), 0.0).await {
            // The cluster itself is failing, so the attempt does not count.
            tracing::debug!(job = self.claim.job.id, %second, "failed to record an attempt");
        }
        error
    }

    /// Checkpoints any newly finished partitions.
    async fn commit(&mut self) -> Result<(), Failure> {
        if !self.is_committed {
            self.claim.advance(self.checkpoint.to_bytes(), 0.0).await?;
            self.is_committed = true;
        }
        Ok(())
    }

    #[allow(clippy::cast_precision_loss, reason = "a file has fewer than 2^53 rows")]
    async fn finish(&self, output: Vec<Artifact>) -> Result<(), Failure> {
        let (rows, refused) = (self.batch.rows, self.checkpoint.rejected_rows());
        let metrics = [("rows", rows), ("without_prediction", refused)];
        let metrics = metrics.map(|(name, count)| (name.to_owned(), count as f64));
        let finish = Command::FinishJob {
            id: self.claim.job.id.clone(),
            epoch: self.claim.job.epoch,
            version: self.batch.version,
            metrics: metrics.into(),
            output,
        };
        self.claim.propose(finish).await?;
        tracing::info!(job = self.claim.job.id, rows, refused, "batch prediction done");
        Ok(())
    }

    fn progress(&self) -> v1::JobProgress {
        let done = self.checkpoint.partitions.len() as u64 * self.batch.piece_rows;
        v1::JobProgress {
            stage: "predicting".to_owned(),
            done: done.min(self.batch.rows),
            total: self.batch.rows,
            rows: self.batch.rows,
            ..v1::JobProgress::default()
        }
    }
}

/// The backoff after this many attempts without progress.
fn backoff_after(failed_attempts: Option<u32>) -> Duration {
    let doubled = |failed_attempts: u32| {
        BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(failed_attempts.saturating_sub(1)))
    };
    failed_attempts.map_or(Duration::ZERO, |failed_attempts| {
        doubled(failed_attempts).min(BACKOFF_MAX)
    })
}

/// Whether every node would fail the same way, because the rows are invalid or a dependency is gone.
fn is_permanent(error: &Failure) -> bool {
    let is_job_error = match error {
        Failure::Invalid { .. } | Failure::NotFound { .. } | Failure::Rejected(_) => true,
        Failure::Peer { status, .. } => {
            let codes = [Code::InvalidArgument, Code::NotFound, Code::FailedPrecondition];
            // Another node may have more memory.
            codes.contains(&status.code()) && !is_limit(status)
        }
        Failure::Unavailable { .. }
        | Failure::Clock(_)
        | Failure::DiskFull(_)
        | Failure::Busy { .. }
        | Failure::Partial { .. }
        | Failure::TooLarge { .. }
        | Failure::DeadlineExceeded { .. }
        | Failure::Storage(_)
        | Failure::Cluster(_)
        | Failure::Unauthenticated { .. }
        | Failure::Denied { .. }
        | Failure::Internal { .. } => false,
    };
    is_job_error && !error.is_transient()
}

/// The nodes that take part, this one first.
fn nodes(context: &Context) -> Vec<NodeId> {
    let catalog = context.control.current();
    let active = catalog.nodes.values();
    let active = active.filter(|node| node.accepts_data());
    let mut active: Vec<NodeId> = active.map(|node| node.id).collect();
    active.sort_by_key(|node| *node != context.groups.node());
    active
}

async fn run_partition(context: Context, job: String, node: NodeId, partition: u64) -> PartitionResult {
    let call = async {
        if node == context.groups.node() {
            return super::worker::run_partition(&context, &job, partition).await;
        }
        let mut request = tonic::Request::new(node_v1::PredictPieceRequest {
            job,
            piece: partition,
        });
        // Without a timeout, the other node would apply the default one for requests.
        request.set_timeout(PARTITION_TIMEOUT);
        let reply = context.peers.node_peer(node)?.predict_piece(request).await;
        let reply = reply
            .map_err(|status| Failure::from_peer(node, status))?
            .into_inner();
        let file = Artifact::try_from(reply.file.unwrap_or_default())?;
        let rejected = reply.refused;
        Ok(FinishedPartition { file, rejected })
    };
    let result = tokio::time::timeout(PARTITION_TIMEOUT, call).await;
    let deadline_error = |_| Failure::DeadlineExceeded {
        what: format!("a partition on {node}"),
    };
    (
        node,
        partition,
        result.map_err(deadline_error).and_then(|result| result),
    )
}

#[cfg(test)]
mod tests {
    use covey_runtime::byte_count::ByteCount;
    use tonic::Status;

    use super::*;

    #[test]
    fn job_without_progress_is_not_retried_indefinitely() {
        assert_eq!(backoff_after(None), Duration::ZERO);
        assert_eq!(backoff_after(Some(1)), BACKOFF_MIN);
        assert_eq!(backoff_after(Some(u32::MAX)), BACKOFF_MAX);
        let all: Duration = (1..FAILED_ATTEMPTS_MAX)
            .map(|failed_attempts| backoff_after(Some(failed_attempts)))
            .sum();
        assert!((6..8).contains(&(all.as_secs() / 3_600)), "{all:?}");
    }

    #[test]
    fn invalid_file_fails_the_job_but_a_node_failure_does_not() {
        let from_peer = |failure: Failure| Failure::from_peer(NodeId::new(2), failure.into());
        let invalid = || Failure::invalid("batch.file", "not a readable Parquet file");
        assert!(is_permanent(&invalid()) && is_permanent(&from_peer(invalid())));
        let too_large = || Failure::TooLarge {
            what: "predicting",
            needed: ByteCount(2),
            limit: ByteCount(1),
            hint: "no",
        };
        assert!(!is_permanent(&too_large()) && !is_permanent(&from_peer(too_large())));
        for code in [
            Code::Unavailable,
            Code::Internal,
            Code::DataLoss,
            Code::ResourceExhausted,
        ] {
            assert!(
                !is_permanent(&Failure::from_peer(NodeId::new(2), Status::new(code, "no"))),
                "{code}"
            );
        }
    }
}
