//! Coordinates a dataset build or a batch prediction: assigns and checkpoints partitions.

use std::collections::BTreeSet;
use std::error::Error as _;
use std::ops::Range;
use std::time::Duration;

use covey_proto::node::v1 as node_v1;
use covey_proto::retry::RetryPolicy;
use covey_runtime::artifacts::{BatchCheckpoint, FinishedPartition, check_output_size};
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, MissingChunk, chain, is_limit};
use covey_runtime::running_jobs::ProgressGuard;
use covey_state::NodeId;
use covey_state::registry::Artifact;
use covey_training::Claim;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, FuturesUnordered, SelectAll, StreamExt as _};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tonic::Code;

use super::scheduler::PartitionScheduler;
use super::task::Task;

/// The interval for checkpointing finished partitions and assigning work to idle nodes.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for a partition. It can be generous, because a broken connection reveals a lost node.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(3600);
/// An attempt ends after this many consecutive partition failures, once every node has failed. Until then, a node may be in a long run.
const FAILURES_MAX: usize = 20;
/// A job fails after this many attempts without progress, which takes about seven hours.
const FAILED_ATTEMPTS_MAX: u32 = 50;
/// The delays between attempts without progress.
const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_secs(1), Duration::from_secs(600));

/// Works on a job until it ends, or until another node has it.
pub fn coordinate(claim: Claim) -> BoxFuture<'static, ()> {
    Box::pin(attempt(claim))
}

async fn attempt(claim: Claim) {
    let checkpoint = BatchCheckpoint::from_bytes(&claim.job.checkpoint);
    let (task, checkpoint) = match Task::of(&claim.job).and_then(|task| Ok((task, checkpoint?))) {
        Ok(loaded) => loaded,
        Err(error) => return claim.handle_error(&error).await,
    };
    let mut coordinator = Coordinator {
        claim,
        task,
        checkpoint,
        is_committed: true,
    };
    if let Err(error) = coordinator.run().await {
        let error = coordinator.record_failed_attempt(error).await;
        let Coordinator {
            claim,
            task,
            checkpoint,
            ..
        } = coordinator;
        task.handle_error(claim, checkpoint, error).await;
    }
}

/// A claimed job.
struct Coordinator {
    claim: Claim,
    task: Task,
    checkpoint: BatchCheckpoint,
    /// Whether all finished partitions are in the job's record.
    is_committed: bool,
}

type PartitionResult = (NodeId, u64, Result<FinishedPartition, Failure>);

/// The partition failures since the last success.
#[derive(Default)]
struct Failures {
    count: usize,
    nodes: BTreeSet<NodeId>,
    /// The last error about a node's memory limit. It ends the job once every node has failed.
    lasting: Option<Failure>,
}

impl Failures {
    /// Records a failure, and returns an error if the attempt should end.
    fn add(&mut self, node: NodeId, error: Failure, all_nodes: &[NodeId]) -> Result<(), Failure> {
        self.count += 1;
        self.nodes.insert(node);
        let have_all_failed = all_nodes.iter().all(|node| self.nodes.contains(node));
        if self.count >= FAILURES_MAX && have_all_failed {
            return Err(error);
        }
        if error.code().1 == "limit" {
            self.lasting = Some(error);
        }
        if have_all_failed && let Some(lasting) = self.lasting.take() {
            return Err(lasting);
        }
        Ok(())
    }
}

impl Coordinator {
    async fn run(&mut self) -> Result<(), Failure> {
        let job = &self.claim.job;
        let parts = self.task.parts();
        let epoch = job.epoch;
        let done = self.checkpoint.partitions.len();
        tracing::info!(
            job = job.id,
            epoch,
            done,
            parts,
            "coordinating a {}",
            self.task.name()
        );
        let running = self.claim.context.jobs.begin(&job.id, self.task.progress(done));
        if let Some(failed) = self.checkpoint.failed_attempts {
            tokio::select! {
                // sleep: backs off after failed attempts.
                () = sleep(RETRY.delay(failed.saturating_sub(1))) => {}
                () = self.claim.revoked() => return Ok(()),
            }
        }
        if let Some(failure) = self.checkpoint.failure.clone() {
            return Err(failure.into());
        }
        self.claim.authorize().await?;
        if self.claim.job.spec.replay().is_some() {
            let watched = self.claim.clone();
            return tokio::select! {
                finished = super::replay::run(&mut self.claim, &mut self.checkpoint, &running) => finished,
                () = watched.revoked() => Ok(()),
            };
        }
        if !Task::is_registered(&self.claim.job) && !self.run_partitions(&running).await? {
            tracing::info!(job = self.claim.job.id, "job stopped here");
            return Ok(());
        }
        self.claim.authorize().await?;
        running.report(self.task.writing());
        let watched = self.claim.clone();
        tokio::select! {
            finished = self.task.finish(&mut self.claim, &mut self.checkpoint) => finished,
            () = watched.revoked() => Ok(()),
        }
    }

    /// Runs all missing partitions. Returns false if the job was cancelled or claimed by another node.
    async fn run_partitions(&mut self, running: &ProgressGuard) -> Result<bool, Failure> {
        let watched = self.claim.clone();
        let parts = self.task.parts();
        let context = &watched.context;
        let job = &watched.job.id;
        let is_missing = |partition: &u64| !self.checkpoint.partitions.contains_key(partition);
        let slots = self.task.slots(context.compute.slots());
        let missing = parts.saturating_sub(self.checkpoint.partitions.len() as u64);
        let share = missing.div_ceil(nodes(context, job).len().max(1) as u64);
        let mut scheduler = PartitionScheduler::new((0..parts).filter(is_missing), slots)
            .with_run_length(share.min(self.task.run_length_max(context)));
        let mut in_flight: SelectAll<BoxStream<'static, PartitionResult>> = SelectAll::new();
        let mut ticks = interval(CHECKPOINT_INTERVAL);
        let mut failures = Failures::default();
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut claim_lost = std::pin::pin!(watched.revoked());
        while (self.checkpoint.partitions.len() as u64) < parts {
            let nodes = nodes(context, job);
            while let Some((node, run)) = scheduler.assign(&nodes, Instant::now()) {
                in_flight.push(start_run(context, job, node, run));
            }
            tokio::select! {
                Some((node, partition, result)) = in_flight.next() => match result {
                    Ok(done) => {
                        (failures, self.checkpoint.failed_attempts) = (Failures::default(), None);
                        scheduler.finished(node, partition, Instant::now());
                        self.checkpoint.partitions.entry(partition).or_insert(done);
                        self.is_committed = false;
                        let files = self.checkpoint.partitions.values();
                        check_output_size(job, files.map(|finished| finished.file.bytes).sum())?;
                        running.report(self.task.progress(self.checkpoint.partitions.len()));
                    }
                    Err(error) if is_permanent(&error) => return Err(error),
                    Err(error) => {
                        tracing::warn!(%node, job, %error, "reassigning a failed partition");
                        scheduler.failed(node, partition, Instant::now());
                        if let Err(error) = failures.add(node, error, &nodes) {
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
        self.forget_lost_partitions().await;
        if let Err(second) = self.claim.advance(self.checkpoint.to_bytes(), 0.0).await {
            // The cluster itself is failing, so the attempt does not count.
            tracing::debug!(job = self.claim.job.id, %second, "failed to record an attempt");
        }
        error
    }

    /// Marks partitions whose files no node has as missing again. Backups omit them, so this lets a restored job finish.
    async fn forget_lost_partitions(&mut self) {
        if Task::is_registered(&self.claim.job) {
            return;
        }
        let mut lost = BTreeSet::new();
        for (number, partition) in &self.checkpoint.partitions {
            // The last chunk has the footer, so no other file shares it.
            let Some(digest) = partition.file.chunks.last() else {
                continue;
            };
            let failure = self.claim.context.artifacts.chunk(*digest).await.err();
            let cause = failure
                .as_ref()
                .and_then(|failure| failure.source()?.downcast_ref::<MissingChunk>());
            if matches!(cause, Some(MissingChunk::Lost | MissingChunk::Collected)) {
                lost.insert(*number);
            }
        }
        self.checkpoint
            .partitions
            .retain(|number, _| !lost.contains(number));
    }

    /// Checkpoints any newly finished partitions.
    async fn commit(&mut self) -> Result<(), Failure> {
        if !self.is_committed {
            self.claim.advance(self.checkpoint.to_bytes(), 0.0).await?;
            self.is_committed = true;
        }
        Ok(())
    }
}

/// Whether every node would fail the same way, because the rows are invalid or a dependency or grant is gone.
fn is_permanent(error: &Failure) -> bool {
    let is_job_error = match error {
        Failure::Invalid { .. }
        | Failure::NotFound { .. }
        | Failure::Denied { .. }
        | Failure::Rejected(_)
        | Failure::Job(_) => true,
        Failure::Peer { status, .. } => {
            let codes = [
                Code::InvalidArgument,
                Code::NotFound,
                Code::FailedPrecondition,
                Code::PermissionDenied,
            ];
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
        | Failure::Internal { .. } => false,
    };
    is_job_error && !error.is_transient()
}

/// The nodes in a job's regions that take part, this one first.
fn nodes(context: &Context, job: &str) -> Vec<NodeId> {
    let catalog = context.control.current();
    let active = catalog.nodes.values();
    let active = active.filter(|node| node.accepts_data() && catalog.regions_of(job).admits(&node.region));
    let mut active: Vec<NodeId> = active.map(|node| node.id).collect();
    active.sort_by_key(|node| *node != context.groups.node());
    active
}

/// Requests all partitions of a run at once. The first failure ends the results and abandons the other partitions.
fn start_run(
    context: &Context,
    job: &str,
    node: NodeId,
    run: Range<u64>,
) -> BoxStream<'static, PartitionResult> {
    let call = |partition| run_partition(context.clone(), job.to_owned(), node, partition, run.clone());
    let calls: FuturesUnordered<_> = run.clone().map(call).collect();
    let results = stream::unfold(calls, |mut calls| async move {
        let result: PartitionResult = calls.next().await?;
        if result.2.is_err() {
            calls.clear();
        }
        Some((result, calls))
    });
    results.boxed()
}

async fn run_partition(
    context: Context,
    job: String,
    node: NodeId,
    partition: u64,
    run: Range<u64>,
) -> PartitionResult {
    let call = async {
        if node == context.groups.node() {
            return super::worker::run_partition(&context, &job, partition, run).await;
        }
        let mut request = tonic::Request::new(node_v1::PredictPieceRequest {
            job,
            piece: partition,
            run_start: run.start,
            run_end: run.end,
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
        let all: Duration = (0..FAILED_ATTEMPTS_MAX - 1)
            .map(|retries| RETRY.delay(retries))
            .sum();
        assert!((6..8).contains(&(all.as_secs() / 3_600)), "{all:?}");
    }

    #[test]
    fn memory_limit_ends_the_attempt_once_every_node_has_failed() {
        let nodes = [NodeId::new(1), NodeId::new(2)];
        let too_large = Failure::TooLarge {
            what: "building",
            needed: ByteCount(2),
            limit: ByteCount(1),
            hint: "no",
        };
        let mut failures = Failures::default();
        failures.add(nodes[0], too_large, &nodes).unwrap();
        let ended = failures.add(nodes[1], Failure::unavailable("n2"), &nodes);
        assert!(matches!(ended, Err(Failure::TooLarge { .. })), "{ended:?}");
    }

    #[test]
    fn unreachable_node_does_not_end_the_attempt_while_another_one_works() {
        let nodes = [NodeId::new(1), NodeId::new(2)];
        let mut failures = Failures::default();
        for _ in 0..2 * FAILURES_MAX {
            failures
                .add(nodes[1], Failure::unavailable("n2"), &nodes)
                .unwrap();
        }
        assert!(
            failures
                .add(nodes[0], Failure::unavailable("n1"), &nodes)
                .is_err()
        );
    }

    #[test]
    fn invalid_file_fails_the_job_but_a_node_failure_does_not() {
        let from_peer = |failure: Failure| Failure::from_peer(NodeId::new(2), failure.into());
        let invalid = || Failure::invalid("batch.file", "not a readable Parquet file");
        assert!(is_permanent(&invalid()) && is_permanent(&from_peer(invalid())));
        let denied = || Failure::Denied {
            reason: "the grant was revoked".to_owned(),
        };
        assert!(is_permanent(&denied()) && is_permanent(&from_peer(denied())));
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
