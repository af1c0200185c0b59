//! Grows the trees of a job. Nodes exchange sums; each finished round is committed to the log, which is all that another
//! coordinator needs to resume.
//!
//! Invariant: the trees depend on the plan and the dataset alone, not on the workers or on how many rounds were committed at once.

use covey_ml::boosting::coordinator::{Coordinator, Round};
use covey_ml::training::trainer::Trainer;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::jobs::dataset::DatasetManifest;
use tokio::sync::mpsc;

use crate::jobs::claim::Claim;
use crate::jobs::{checkpoint, progress};
use crate::workers::order::WorkerTask;
use crate::workers::worker_pool::TreeWorkerPool;

/// The maximum number of uncommitted rounds. If the log is slower than training, several rounds share one entry.
const UNCOMMITTED_ROUNDS_MAX: usize = 16;
/// The number of leaves that workers split at once, on one node and on several, to reduce the number of messages.
const LOOKAHEAD_LOCAL: usize = 2;
const LOOKAHEAD_MAX: usize = 6;
/// The maximum size of one feature's sums, and of all histograms in one message.
const FEATURE_BYTES: usize = 256 * 20;
const MESSAGE_BYTES: usize = 48 << 20;

/// Grows the remaining trees, and advances the trainer to its next stage.
pub(crate) async fn grow(
    claim: &mut Claim,
    dataset: &DatasetManifest,
    mut trainer: Trainer,
) -> Result<Trainer, Failure> {
    let Some(task) = trainer.next_task() else {
        return Ok(trainer);
    };
    let Some(growing) = trainer.tree_training() else {
        return Ok(trainer);
    };
    let coordinator = growing.coordinator().map_err(data_error)?;
    let rounds_max = growing.plan.settings.rounds;
    let lookahead = lookahead_for(growing.plan.features.len());
    let order = WorkerTask {
        dataset: dataset.clone(),
        whole: false,
        task,
    };
    let context = claim.context.clone();
    let job = claim.job.id.clone();
    let epoch = claim.job.epoch;
    let guard = context.jobs.begin(&job, progress::for_trees(dataset.rows));
    let on_progress =
        |rounds: usize| guard.set_stage("trees", u32::try_from(rounds).unwrap_or(u32::MAX), rounds_max);
    let pool = TreeWorkerPool::new(&context, &job, epoch, &order)?;
    let (finished, uncommitted) = mpsc::channel(UNCOMMITTED_ROUNDS_MAX);
    let (coordinator, ()) = tokio::try_join!(
        grow_rounds(&context, lookahead, pool, coordinator, finished, on_progress),
        save(claim, uncommitted)
    )?;
    trainer.finish_trees(&coordinator).map_err(data_error)?;
    Ok(trainer)
}

/// Grows all trees for a search trial without committing them. Also returns the loss of each round.
pub(crate) async fn grow_for_trial(
    claim: &Claim,
    dataset: &DatasetManifest,
    mut trainer: Trainer,
) -> Result<(Trainer, Vec<f64>), Failure> {
    let Some(task) = trainer.next_task() else {
        return Ok((trainer, Vec::new()));
    };
    let Some(growing) = trainer.tree_training() else {
        return Ok((trainer, Vec::new()));
    };
    let coordinator = growing.coordinator().map_err(data_error)?;
    let lookahead = lookahead_for(growing.plan.features.len());
    let order = WorkerTask {
        dataset: dataset.clone(),
        whole: false,
        task,
    };
    let pool = TreeWorkerPool::new(&claim.context, &claim.job.id, claim.job.epoch, &order)?;
    // The finished rounds are discarded.
    let (finished, _) = mpsc::channel(1);
    let coordinator = grow_rounds(
        &claim.context,
        lookahead,
        pool,
        coordinator,
        finished,
        |_: usize| (),
    )
    .await?;
    trainer.finish_trees(&coordinator).map_err(data_error)?;
    let losses = coordinator.rounds().iter().filter_map(|round| round.loss);
    Ok((trainer, losses.collect()))
}

/// The number of leaves that workers split at once, for this many features.
fn lookahead_for(features: usize) -> usize {
    (MESSAGE_BYTES / FEATURE_BYTES / features).clamp(1, LOOKAHEAD_MAX)
}

async fn grow_rounds(
    context: &Context,
    lookahead: usize,
    mut pool: TreeWorkerPool<'_>,
    mut coordinator: Coordinator,
    finished: mpsc::Sender<Round>,
    on_progress: impl Fn(usize),
) -> Result<Coordinator, Failure> {
    let mut rounds = coordinator.rounds().len();
    on_progress(rounds);
    while coordinator.next_command().is_some() {
        let sums = pool.execute(&coordinator).await?;
        coordinator.set_lookahead(if pool.is_local_only() { LOOKAHEAD_LOCAL } else { lookahead });
        let advance = move || coordinator.advance(sums).map(|()| coordinator);
        coordinator = context.compute.run(advance).await.map_err(data_error)?;
        if let Some(round) = coordinator.rounds().get(rounds) {
            fail::fail_point!("training::round");
            rounds += 1;
            on_progress(rounds);
            // If the receiver is gone, it has failed and reports the error.
            let _ = finished.send(round.clone()).await;
            pool.rebalance();
        }
    }
    Ok(coordinator)
}

/// Commits the finished rounds.
async fn save(claim: &mut Claim, mut uncommitted: mpsc::Receiver<Round>) -> Result<(), Failure> {
    while let Some(round) = uncommitted.recv().await {
        let loss_of = |round: &Round| round.loss.unwrap_or(round.learnt_loss);
        let mut loss = loss_of(&round);
        let mut encoded = checkpoint::encode_round(&round)?;
        while let Ok(round) = uncommitted.try_recv() {
            loss = loss_of(&round);
            encoded.extend(checkpoint::encode_round(&round)?);
        }
        claim.extend(encoded, loss).await?;
    }
    Ok(())
}

fn data_error(error: covey_ml::Error) -> Failure {
    Failure::invalid("training data", error.to_string())
}
