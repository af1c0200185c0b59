//! Grows the trees of a job. Nodes exchange sums; each finished round is committed to the log, which is all that another
//! coordinator needs to resume.
//!
//! Invariant: the trees depend on the plan and the dataset alone, not on the workers or on how many rounds were committed at once.

use covey_ml::boosting::coordinator::{Coordinator, Round};
use covey_ml::training::trainer::Trainer;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::dataset::DatasetManifest;
use tokio::sync::mpsc;

use super::claim::Claim;
use super::crew::Crew;
use super::order::Order;
use super::{checkpoint, progress};

/// The maximum number of uncommitted rounds. If the log is slower than training, several rounds share one entry.
const UNSAVED_MAX: usize = 16;
/// The number of leaves that workers split at once, on one node and on several, to reduce the number of messages.
const AHEAD_ALONE: usize = 2;
const AHEAD: usize = 6;
/// The maximum size of one feature's sums, and of all histograms in one message.
const FEATURE_BYTES: usize = 256 * 20;
const MESSAGE_BYTES: usize = 48 << 20;

/// Grows the remaining trees, and advances the trainer to its next stage.
pub(super) async fn grow(
    claim: &mut Claim,
    dataset: &DatasetManifest,
    mut trainer: Trainer,
) -> Result<Trainer, Failure> {
    let Some(task) = trainer.next_task() else {
        return Ok(trainer);
    };
    let Some(growing) = trainer.growing() else {
        return Ok(trainer);
    };
    let coordinator = growing.coordinator().map_err(unfit)?;
    let rounds_max = growing.plan.settings.rounds;
    let ahead = ahead(growing.plan.features.len());
    let order = Order {
        dataset: dataset.clone(),
        whole: false,
        task,
    };
    let context = claim.context.clone();
    let (job, epoch) = (claim.job.id.clone(), claim.job.epoch);
    let doing = context.jobs.begin(&job, progress::of_trees(dataset.rows));
    let tell = |rounds: usize| doing.tell("trees", (u32::try_from(rounds).unwrap_or(u32::MAX), rounds_max));
    let crew = Crew::new(&context, (&job, epoch), &order)?;
    let (finished, unsaved) = mpsc::channel(UNSAVED_MAX);
    let (coordinator, ()) = tokio::try_join!(
        grow_rounds((&context, ahead), crew, coordinator, (finished, tell)),
        save(claim, unsaved)
    )?;
    trainer.grown(&coordinator).map_err(unfit)?;
    Ok(trainer)
}

/// Grows all trees for a search trial without committing them. Also returns the loss of each round.
pub(super) async fn grow_apart(
    claim: &Claim,
    dataset: &DatasetManifest,
    mut trainer: Trainer,
) -> Result<(Trainer, Vec<f64>), Failure> {
    let Some(task) = trainer.next_task() else {
        return Ok((trainer, Vec::new()));
    };
    let Some(growing) = trainer.growing() else {
        return Ok((trainer, Vec::new()));
    };
    let coordinator = growing.coordinator().map_err(unfit)?;
    let ahead = ahead(growing.plan.features.len());
    let order = Order {
        dataset: dataset.clone(),
        whole: false,
        task,
    };
    let crew = Crew::new(&claim.context, (&claim.job.id, claim.job.epoch), &order)?;
    // The finished rounds are discarded.
    let (finished, _) = mpsc::channel(1);
    let coordinator = grow_rounds(
        (&claim.context, ahead),
        crew,
        coordinator,
        (finished, |_: usize| ()),
    )
    .await?;
    trainer.grown(&coordinator).map_err(unfit)?;
    let losses = coordinator.rounds().iter().filter_map(|round| round.loss);
    Ok((trainer, losses.collect()))
}

/// The number of leaves that workers split at once, for this many features.
fn ahead(features: usize) -> usize {
    (MESSAGE_BYTES / FEATURE_BYTES / features).clamp(1, AHEAD)
}

async fn grow_rounds(
    (context, ahead): (&Context, usize),
    mut crew: Crew<'_>,
    mut coordinator: Coordinator,
    (finished, tell): (mpsc::Sender<Round>, impl Fn(usize)),
) -> Result<Coordinator, Failure> {
    let mut rounds = coordinator.rounds().len();
    tell(rounds);
    while coordinator.order().is_some() {
        let answer = crew.ask(&coordinator).await?;
        coordinator.divide_ahead(if crew.is_alone() { AHEAD_ALONE } else { ahead });
        let advance = move || coordinator.advance(answer).map(|()| coordinator);
        coordinator = context.compute.run(advance).await.map_err(unfit)?;
        if let Some(round) = coordinator.rounds().get(rounds) {
            fail::fail_point!("training::round");
            rounds += 1;
            tell(rounds);
            // If the receiver is gone, it has failed and reports the error.
            let _ = finished.send(round.clone()).await;
            crew.welcome();
        }
    }
    Ok(coordinator)
}

/// Commits the finished rounds.
async fn save(claim: &mut Claim, mut unsaved: mpsc::Receiver<Round>) -> Result<(), Failure> {
    while let Some(round) = unsaved.recv().await {
        let loss_of = |round: &Round| round.loss.unwrap_or(round.learnt_loss);
        let mut loss = loss_of(&round);
        let mut more = checkpoint::round(&round)?;
        while let Ok(round) = unsaved.try_recv() {
            loss = loss_of(&round);
            more.extend(checkpoint::round(&round)?);
        }
        claim.extend(more, loss).await?;
    }
    Ok(())
}

fn unfit(error: covey_ml::Error) -> Failure {
    Failure::invalid("training data", error.to_string())
}
