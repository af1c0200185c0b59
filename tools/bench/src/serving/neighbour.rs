//! Interference from background work: a model's tail latency before, during and after other models are imported, loaded and
//! unloaded, and during training and batch prediction jobs.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;

use super::load::{Cell, Numbers};
use super::node::Node;
use super::target::{Call, Target};

/// The reported latency quantile.
const SHARE: f64 = 0.99;
/// Measurements per phase and round.
const CELLS: usize = 4;

/// The latencies of a model in each phase.
#[derive(Debug, Default)]
pub(super) struct Neighbour {
    before: Cell,
    replacing: Cell,
    after: Cell,
    training: Cell,
    batch: Cell,
    /// The number of models loaded and unloaded.
    replaced: usize,
}

impl Neighbour {
    /// Measures one more round.
    pub(super) async fn measure(&mut self, node: &Node, model: &Path, numbers: &Numbers) -> Result<()> {
        let asked = (&node.target(Call::Inputs), numbers);
        alone(&mut self.before, asked).await?;
        let replace = async || {
            self.replaced += 1;
            node.replace(&format!("other_{}", self.replaced), model).await
        };
        beside(&mut self.replacing, asked, replace).await?;
        alone(&mut self.after, asked).await?;
        beside(&mut self.training, asked, async || node.train().await).await?;
        beside(&mut self.batch, asked, async || node.predict_batch().await).await
    }

    /// The results by name.
    pub(super) fn figures(&self) -> Vec<(String, f64)> {
        #[allow(clippy::cast_precision_loss)] // Few models.
        let replaced = self.replaced as f64;
        let figures = [
            ("p99_before_ms", self.before.latency(SHARE)),
            ("p99_while_models_come_and_go_ms", self.replacing.latency(SHARE)),
            ("p99_after_ms", self.after.latency(SHARE)),
            ("models_that_came_and_went", replaced),
            ("p99_while_training_ms", self.training.latency(SHARE)),
            ("p99_while_predicting_batches_ms", self.batch.latency(SHARE)),
        ];
        figures.map(|(name, value)| (name.to_owned(), value)).into()
    }
}

async fn alone(cell: &mut Cell, (target, numbers): (&Target, &Numbers)) -> Result<()> {
    for _ in 0..CELLS {
        cell.measure(target, 1, numbers).await?;
    }
    Ok(())
}

/// Measures while `work` runs in a loop.
async fn beside(
    cell: &mut Cell,
    asked: (&Target, &Numbers),
    mut work: impl AsyncFnMut() -> Result<()>,
) -> Result<()> {
    let is_over = AtomicBool::new(false);
    let asking = async {
        alone(cell, asked).await?;
        is_over.store(true, Ordering::Relaxed);
        anyhow::Ok(())
    };
    let working = async {
        while !is_over.load(Ordering::Relaxed) {
            work().await?;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(asking, working).map(drop)
}
