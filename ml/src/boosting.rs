//! Trees grown from histograms: gradient boosting, random forests and decision trees.
//!
//! Workers hold the rows, the coordinator grows the trees, and they exchange only [`message::WorkerCommand`]s and
//! [`message::WorkerResponse`]s:
//!
//! ```text
//! every partition   Summary::of ──────────── add in any order ──▶ Summary::bins ─▶ Plan, the same for all
//!                   Tallies::of ──────────── if categories outnumber the bins ─▶ pools::pool
//! coordinator       Coordinator::new(plan, finished rounds)
//!     │ order()  ─▶ every worker: Shard::answer(order) ─▶ Answer::add in any order ─▶ advance(answer)
//!     └ rounds() grows by one small entry per round; forest() when no command is left
//! ```
//!
//! Invariants:
//! 1. The forest depends on the plan, the rows and their partition numbers, but not on the number of workers, the order of
//!    responses or coordinator failovers. Workers send only integer sums and maxima.
//! 2. Finished [`coordinator::Round`]s are the only state to persist: any coordinator can resume from the plan and the rounds.
//! 3. A new worker catches up through [`coordinator::Coordinator::replay_commands`], even in the middle of a tree.
//! 4. A forest predicts the same for values as its trees did for their bins, except for training rows in [`pools`].

mod accumulator;
mod assignment;
pub mod binned;
pub mod bins;
pub mod calibration;
pub mod coordinator;
pub mod forest;
mod gradients;
pub mod grown;
mod growth;
pub(crate) mod hash;
pub mod histogram;
pub mod message;
pub mod objective;
pub mod partition;
pub mod plan;
pub mod pools;
mod quantile;
pub(crate) mod ranking;
mod retained;
pub mod settings;
pub mod shard;
mod split;
pub mod summary;

use crate::error::Result;
use crate::feature::FeatureSpec;
use coordinator::Coordinator;
use partition::Partition;
use plan::Plan;
use pools::{PooledColumn, Tallies};
use settings::Settings;
use shard::Shard;
use summary::Summary;

/// A training run that is ready to start.
#[derive(Debug)]
pub struct Prepared {
    /// Grows the trees.
    pub coordinator: Coordinator,
    /// Holds all rows.
    pub shard: Shard,
}

/// Chooses bins for the partitions and loads their rows.
///
/// # Errors
/// If the settings, the features or the rows are invalid.
pub fn prepare(
    features: &[FeatureSpec],
    settings: Settings,
    partitions: &[Partition<'_>],
) -> Result<Prepared> {
    settings.check(features.len())?;
    let mut summary: Option<Summary> = None;
    for partition in partitions {
        let partial = Summary::of(features, partition.frame)?;
        match &mut summary {
            None => summary = Some(partial),
            Some(summary) => summary.add(&partial)?,
        }
    }
    let mut columns = summary.as_ref().map(Summary::bins).unwrap_or_default();
    let crowded = summary.map(|summary| PooledColumn::all(&summary, settings.objective));
    let crowded = crowded.unwrap_or_default();
    let tally = |partition| Tallies::of(&crowded, features, partition);
    let tallies = partitions.iter().map(tally).collect::<Result<Vec<_>>>()?;
    pools::pool(&mut columns, &crowded, &tallies)?;
    let plan = Plan {
        features: features.to_vec(),
        columns,
        settings,
    };
    Ok(Prepared {
        coordinator: Coordinator::new(plan.clone(), Vec::new())?,
        shard: Shard::new(plan, partitions)?,
    })
}

/// Trains in this process: the reference for every distributed run.
///
/// # Errors
/// As [`prepare`], and if nothing can be learnt from the rows.
pub fn grow(
    features: &[FeatureSpec],
    settings: Settings,
    partitions: &[Partition<'_>],
) -> Result<Coordinator> {
    let Prepared {
        mut coordinator,
        mut shard,
    } = prepare(features, settings, partitions)?;
    while let Some(command) = coordinator.next_command() {
        coordinator.advance(shard.execute(&command)?)?;
    }
    Ok(coordinator)
}
