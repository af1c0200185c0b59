//! Coordinates batch predictions for the groups that this node leads: assigns, checkpoints and merges partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_proto::node::v1 as node_v1;
use covey_proto::v1;
use covey_runtime::artifacts::{Finished, Piece};
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain, is_limit};
use covey_runtime::group_client::LedGroups;
use covey_runtime::running_jobs::Doing;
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

use super::dealer::Dealer;
use super::whole;

/// How often the groups are checked for unfinished jobs.
const JOBS_LOOK_EVERY: Duration = Duration::from_millis(200);
/// The interval for checkpointing finished partitions and assigning work to idle nodes.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The timeout for a partition. It can be generous, because a broken connection reveals a lost node.
const PIECE_LIMIT: Duration = Duration::from_secs(3600);
/// An attempt ends after this many consecutive partition failures.
const FAILURES_MAX: usize = 20;
/// A job fails after this many attempts without progress, which takes about seven hours.
const FRUITLESS_MAX: u32 = 50;
/// The bounds of the exponential backoff between attempts.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// Coordinates the jobs of the groups that this node leads, until the future is dropped.
pub async fn keep_coordinating(context: Context) {
    let mut groups = LedGroups::new(context.groups.clone());
    let (mut coordinators, mut jobs) = (JoinSet::new(), BTreeMap::<Id, String>::new());
    let mut looks = interval(JOBS_LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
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
        for group in groups.look() {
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
    let claim = match Claim::make(&context, &id).await {
        Ok(claim) => claim,
        Err(error) => {
            tracing::warn!(job = id, %error, "failed to claim job");
            return;
        }
    };
    let batch = claim.job.spec.batch.clone();
    let batch = batch.ok_or_else(|| Failure::invalid("job", "it is not a batch prediction"));
    let finished = Finished::read(&claim.job.checkpoint);
    let (batch, finished) = match batch.and_then(|batch| Ok((batch, finished?))) {
        Ok(begun) => begun,
        Err(error) => return claim.give_up(&error).await,
    };
    let mut coordinated = Coordinated {
        claim,
        batch,
        finished,
        is_committed: true,
    };
    if let Err(error) = coordinated.run().await {
        let error = coordinated.interrupted(error).await;
        coordinated.claim.give_up(&error).await;
    }
}

/// A claimed job.
struct Coordinated {
    claim: Claim,
    batch: BatchPrediction,
    finished: Finished,
    /// Whether all finished partitions are in the job's record.
    is_committed: bool,
}

/// A node's result for a partition.
type Answer = (NodeId, u64, Result<Piece, Failure>);

impl Coordinated {
    async fn run(&mut self) -> Result<(), Failure> {
        let (job, pieces) = (&self.claim.job, self.batch.pieces());
        let (epoch, done) = (job.epoch, self.finished.pieces.len());
        tracing::info!(
            job = job.id,
            epoch,
            done,
            pieces,
            "coordinating a batch prediction"
        );
        let doing = self.claim.context.jobs.begin(&job.id, self.progress());
        tokio::select! {
            // sleep: backs off after failed attempts.
            () = sleep(pause_after(self.finished.fruitless)) => {}
            () = self.claim.taken_away() => return Ok(()),
        }
        if !self.predict(&doing).await? {
            tracing::info!(job = self.claim.job.id, "batch prediction stopped here");
            return Ok(());
        }
        doing.report(v1::JobProgress {
            stage: "writing".to_owned(),
            rows: self.batch.rows,
            ..v1::JobProgress::default()
        });
        let files = self.finished.pieces.values().map(|piece| piece.file.clone());
        let written = tokio::select! {
            written = whole::write(&self.claim.context, &self.claim.job.id, files.collect()) => written?,
            () = self.claim.taken_away() => return Ok(()),
        };
        self.finish(written).await
    }

    /// Runs all missing partitions. Returns false if the job was cancelled or claimed by another node.
    async fn predict(&mut self, doing: &Doing) -> Result<bool, Failure> {
        let is_missing = |piece: &u64| !self.finished.pieces.contains_key(piece);
        let mut dealer = Dealer::new((0..self.batch.pieces()).filter(is_missing));
        let mut asked: FuturesUnordered<BoxFuture<'static, Answer>> = FuturesUnordered::new();
        let (mut looks, mut failures) = (interval(LOOK_EVERY), 0);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let watched = self.claim.clone();
        let mut taken_away = std::pin::pin!(watched.taken_away());
        while (self.finished.pieces.len() as u64) < self.batch.pieces() {
            let nodes = nodes(&self.claim.context);
            while let Some((node, piece)) = dealer.deal(&nodes, Instant::now()) {
                asked.push(ask(self.claim.context.clone(), self.claim.job.id.clone(), node, piece).boxed());
            }
            tokio::select! {
                Some((node, piece, answer)) = asked.next() => match answer {
                    Ok(done) => {
                        (failures, self.finished.fruitless) = (0, None);
                        dealer.finished(node);
                        self.finished.pieces.entry(piece).or_insert(done);
                        self.is_committed = false;
                        doing.report(self.progress());
                    }
                    Err(error) if is_final(&error) => return Err(error),
                    Err(error) => {
                        tracing::warn!(%node, job = self.claim.job.id, %error, "reassigning a failed partition");
                        dealer.failed(node, Instant::now());
                        failures += 1;
                        if failures >= FAILURES_MAX {
                            self.commit().await?;
                            return Err(error);
                        }
                    }
                },
                _ = looks.tick() => self.commit().await?,
                () = &mut taken_away => return Ok(false),
            }
        }
        self.commit().await?;
        Ok(true)
    }

    /// Counts an attempt that ended with a transient error. After too many without progress, the error becomes permanent.
    async fn interrupted(&mut self, error: Failure) -> Failure {
        if !error.may_pass() {
            return error;
        }
        let fruitless = self.finished.fruitless.unwrap_or(0) + 1;
        if fruitless >= FRUITLESS_MAX {
            let last = chain(&error);
            let what = format!("each of {fruitless} attempts to resume (last error: {last})");
            return Failure::internal(what, error);
        }
        self.finished.fruitless = Some(fruitless);
        if let Err(second) = self.claim.advance(self.finished.write(), 0.0).await {
            // The cluster itself is failing, so the attempt does not count.
            tracing::debug!(job = self.claim.job.id, %second, "failed to record an attempt");
        }
        error
    }

    /// Checkpoints any newly finished partitions.
    async fn commit(&mut self) -> Result<(), Failure> {
        if !self.is_committed {
            self.claim.advance(self.finished.write(), 0.0).await?;
            self.is_committed = true;
        }
        Ok(())
    }

    #[allow(clippy::cast_precision_loss, reason = "a file has fewer than 2^53 rows")]
    async fn finish(&self, output: Vec<Artifact>) -> Result<(), Failure> {
        let (rows, refused) = (self.batch.rows, self.finished.refused());
        let metrics = [("rows", rows), ("without_prediction", refused)];
        let metrics = metrics.map(|(name, count)| (name.to_owned(), count as f64));
        let finish = Command::FinishJob {
            id: self.claim.job.id.clone(),
            epoch: self.claim.job.epoch,
            version: self.batch.version,
            metrics: metrics.into(),
            output,
        };
        self.claim.ask(finish).await?;
        tracing::info!(job = self.claim.job.id, rows, refused, "batch prediction done");
        Ok(())
    }

    fn progress(&self) -> v1::JobProgress {
        let done = self.finished.pieces.len() as u64 * self.batch.piece_rows;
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
fn pause_after(fruitless: Option<u32>) -> Duration {
    let doubled =
        |fruitless: u32| PAUSE_MIN.saturating_mul(2_u32.saturating_pow(fruitless.saturating_sub(1)));
    fruitless.map_or(Duration::ZERO, |fruitless| doubled(fruitless).min(PAUSE_MAX))
}

/// Whether every node would fail the same way, because the rows are invalid or a dependency is gone.
fn is_final(error: &Failure) -> bool {
    let is_of_job = match error {
        Failure::Invalid { .. } | Failure::NotFound { .. } | Failure::Rejected(_) => true,
        Failure::Peer { status, .. } => {
            let codes = [Code::InvalidArgument, Code::NotFound, Code::FailedPrecondition];
            // Another node may have more memory.
            codes.contains(&status.code()) && !is_limit(status)
        }
        Failure::Unavailable { .. }
        | Failure::Clock(_)
        | Failure::NoRoom(_)
        | Failure::Busy { .. }
        | Failure::InPart { .. }
        | Failure::TooLarge { .. }
        | Failure::DeadlineExceeded { .. }
        | Failure::Storage(_)
        | Failure::Cluster(_)
        | Failure::Unauthenticated { .. }
        | Failure::Denied { .. }
        | Failure::Internal { .. } => false,
    };
    is_of_job && !error.may_pass()
}

/// The nodes that take part, this one first.
fn nodes(context: &Context) -> Vec<NodeId> {
    let catalog = context.control.current();
    let active = catalog.nodes.values();
    let active = active.filter(|node| node.takes_data());
    let mut active: Vec<NodeId> = active.map(|node| node.id).collect();
    active.sort_by_key(|node| *node != context.groups.node());
    active
}

async fn ask(context: Context, job: String, node: NodeId, piece: u64) -> Answer {
    let asked = async {
        if node == context.groups.node() {
            return super::worker::ask(&context, &job, piece).await;
        }
        let mut request = tonic::Request::new(node_v1::PredictPieceRequest { job, piece });
        // Without a timeout, the other node would apply the default one for requests.
        request.set_timeout(PIECE_LIMIT);
        let reply = context.peers.node_peer(node)?.predict_piece(request).await;
        let reply = reply
            .map_err(|status| Failure::from_peer(node, status))?
            .into_inner();
        let file = Artifact::try_from(reply.file.unwrap_or_default())?;
        let refused = reply.refused;
        Ok(Piece { file, refused })
    };
    let answer = tokio::time::timeout(PIECE_LIMIT, asked).await;
    let late = |_| Failure::DeadlineExceeded {
        what: format!("a partition on {node}"),
    };
    (node, piece, answer.map_err(late).and_then(|answer| answer))
}

#[cfg(test)]
mod tests {
    use covey_runtime::byte_count::ByteCount;
    use tonic::Status;

    use super::*;

    #[test]
    fn a_job_on_which_nothing_gets_done_is_not_tried_for_ever() {
        assert_eq!(pause_after(None), Duration::ZERO);
        assert_eq!(pause_after(Some(1)), PAUSE_MIN);
        assert_eq!(pause_after(Some(u32::MAX)), PAUSE_MAX);
        let all: Duration = (1..FRUITLESS_MAX)
            .map(|fruitless| pause_after(Some(fruitless)))
            .sum();
        assert!((6..8).contains(&(all.as_secs() / 3_600)), "{all:?}");
    }

    #[test]
    fn a_wrong_file_ends_the_job_and_a_weak_node_does_not() {
        let of_peer = |failure: Failure| Failure::from_peer(NodeId::new(2), failure.into());
        let wrong = || Failure::invalid("batch.file", "not a readable Parquet file");
        assert!(is_final(&wrong()) && is_final(&of_peer(wrong())));
        let weak = || Failure::TooLarge {
            what: "predicting",
            needed: ByteCount(2),
            limit: ByteCount(1),
            hint: "no",
        };
        assert!(!is_final(&weak()) && !is_final(&of_peer(weak())));
        for code in [
            Code::Unavailable,
            Code::Internal,
            Code::DataLoss,
            Code::ResourceExhausted,
        ] {
            assert!(
                !is_final(&Failure::from_peer(NodeId::new(2), Status::new(code, "no"))),
                "{code}"
            );
        }
    }
}
