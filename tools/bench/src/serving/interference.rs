//! Interference from background work: a model's tail latency before, during and after other models are imported, loaded and
//! unloaded, and during training and batch prediction jobs.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;

use super::load::{Cell, RowCounter};
use super::node::Node;
use super::target::{Call, Target};

/// The reported latency quantile.
const QUANTILE: f64 = 0.99;
/// Measurements per phase and round.
const SAMPLES: usize = 4;

/// The latencies of a model in each phase.
#[derive(Debug, Default)]
pub(super) struct Interference {
    before: Cell,
    replacing: Cell,
    after: Cell,
    training: Cell,
    batch: Cell,
    /// The number of models loaded and unloaded.
    replaced: usize,
}

impl Interference {
    /// Measures one more round.
    pub(super) async fn measure(&mut self, node: &Node, model: &Path, counter: &RowCounter) -> Result<()> {
        let probe = (&node.target(Call::Inputs), counter);
        sample_latency(&mut self.before, probe).await?;
        let replace = async || {
            self.replaced += 1;
            node.replace(&format!("other_{}", self.replaced), model).await
        };
        sample_latency_during(&mut self.replacing, probe, replace).await?;
        sample_latency(&mut self.after, probe).await?;
        sample_latency_during(&mut self.training, probe, async || node.train().await).await?;
        sample_latency_during(&mut self.batch, probe, async || node.predict_batch().await).await
    }

    /// The results by name.
    pub(super) fn results(&self) -> Vec<(String, f64)> {
        #[allow(clippy::cast_precision_loss)] // Few models.
        let replaced = self.replaced as f64;
        let results = [
            ("p99_before_ms", self.before.latency(QUANTILE)),
            (
                "p99_while_models_come_and_go_ms",
                self.replacing.latency(QUANTILE),
            ),
            ("p99_after_ms", self.after.latency(QUANTILE)),
            ("models_that_came_and_went", replaced),
            ("p99_while_training_ms", self.training.latency(QUANTILE)),
            ("p99_while_predicting_batches_ms", self.batch.latency(QUANTILE)),
        ];
        results.map(|(name, value)| (name.to_owned(), value)).into()
    }
}

async fn sample_latency(cell: &mut Cell, (target, counter): (&Target, &RowCounter)) -> Result<()> {
    for _ in 0..SAMPLES {
        cell.measure(target, 1, counter).await?;
    }
    Ok(())
}

/// Measures while `work` runs in a loop.
async fn sample_latency_during(
    cell: &mut Cell,
    probe: (&Target, &RowCounter),
    mut work: impl AsyncFnMut() -> Result<()>,
) -> Result<()> {
    let is_done = AtomicBool::new(false);
    let foreground = async {
        sample_latency(cell, probe).await?;
        is_done.store(true, Ordering::Relaxed);
        anyhow::Ok(())
    };
    let background = async {
        while !is_done.load(Ordering::Relaxed) {
            work().await?;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(foreground, background).map(drop)
}
