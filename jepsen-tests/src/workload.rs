//! Client workloads that run during faults. Each has guarantees that its history must satisfy.
//!
//! A workload only produces histories. [`crate::analysis`] checks the guarantees from the history alone.

mod append;
mod artifact;
mod bank;
mod catalog;
pub(crate) mod clock_probe;
pub(crate) mod date_probe;
mod follower;
pub(crate) mod loss_probe;
mod monotonic;
pub(crate) mod outage_probe;
mod predict;
mod register;
mod rows;
mod set;
mod stream;
mod versions;
mod window;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;

use crate::client::Client;
use crate::fleet::Fleet;

pub(crate) use bank::{ACCOUNTS_PER_BANK, OPENING_BALANCE};
pub(crate) use catalog::{CELLS, COUNTED};

/// A kind of workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum WorkloadKind {
    /// Aliases as registers with compare-and-set: linearizable
    Register,
    /// The history of an alias as a list: linearizable, and its chain has no gap
    Append,
    /// Feature rows with many writers: linearizable
    Rows,
    /// Every acknowledged row is present exactly once
    Set,
    /// Counts and sums of windows: exact
    Window,
    /// Two rows of a group in one push: both or none, in every snapshot
    Bank,
    /// Follower reads: bounded staleness and read-your-writes
    Follower,
    /// Predictions: read-your-writes
    Predict,
    /// Model files: every acknowledged or referenced file downloads intact
    Artifact,
    /// Corrections and deletions in a stored stream: every derived view equals a recount
    Stream,
}

impl WorkloadKind {
    /// All workloads.
    pub const ALL: [Self; 10] = [
        Self::Register,
        Self::Append,
        Self::Rows,
        Self::Set,
        Self::Window,
        Self::Bank,
        Self::Follower,
        Self::Predict,
        Self::Artifact,
        Self::Stream,
    ];

    /// The name of the workload in histories.
    pub fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Append => "append",
            Self::Rows => "rows",
            Self::Set => "set",
            Self::Window => "window",
            Self::Bank => "bank",
            Self::Follower => "follower",
            Self::Predict => "predict",
            Self::Artifact => "artifact",
            Self::Stream => "stream",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Creates the workload for `clients` clients and a run of this length.
    pub(crate) fn create(self, clients: usize, length: Duration) -> Arc<dyn Workload> {
        match self {
            Self::Register => Arc::new(register::Registers::default()),
            Self::Append => Arc::new(append::Lists::default()),
            Self::Rows => Arc::new(rows::Cells::default()),
            Self::Set => Arc::new(set::Elements::default()),
            Self::Window => Arc::new(window::Windows::default()),
            Self::Bank => Arc::new(bank::Banks::new(clients)),
            Self::Follower => Arc::new(follower::Followers::new(clients)),
            Self::Predict => Arc::new(predict::Predictions::new(clients)),
            Self::Artifact => Arc::new(artifact::Artifacts::default()),
            Self::Stream => Arc::new(stream::Payments::new(length)),
        }
    }
}

/// The behaviour of a workload's clients.
#[tonic::async_trait]
pub(crate) trait Workload: Send + Sync {
    /// Creates the objects that the workload needs, before any fault.
    async fn prepare(&self, _: &mut Client) -> Result<()> {
        Ok(())
    }

    /// Does one operation, or several that belong together. Returns false after an error, so that the client pauses briefly.
    async fn step(&self, client: &mut Client) -> bool;

    /// Whether the clients continue during the turnover. Load slows it down, which lets background repair hide a premature removal.
    fn runs_during_turnover(&self) -> bool {
        false
    }

    /// Resolves pending writes and does the final reads, after all faults have been repaired.
    async fn finish(&self, client: &mut Client) -> Result<()>;
}

/// Declares the catalog and the other objects that the workloads share, and waits until the cluster accepts rows.
pub(crate) async fn prepare(fleet: &Fleet, kinds: &[WorkloadKind], length: Duration) -> Result<()> {
    catalog::declare(fleet).await?;
    if fleet.config().clocks {
        clock_probe::create(fleet, length).await?;
    }
    let models = [
        WorkloadKind::Register,
        WorkloadKind::Append,
        WorkloadKind::Predict,
    ];
    if kinds.iter().any(|kind| models.contains(kind)) {
        versions::create(fleet).await?;
    }
    if kinds.contains(&WorkloadKind::Predict) {
        predict::deploy(fleet).await?;
    }
    if kinds.contains(&WorkloadKind::Stream) {
        stream::declare(fleet).await?;
    }
    Ok(())
}
