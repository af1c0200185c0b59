//! Tracks free space on the data volumes of all nodes.
//!
//! A node that runs out of disk space exits, and stops serving reads too. To prevent that, a group rejects new data if its quorum
//! would depend on a node with a full disk. Commands that are small, free space or move replicas are still accepted.
//!
//! Invariant: an accepted entry is never rejected later: followers accept every entry from their leader.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use covey_state::{Command, NodeId};
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a peer's disk report stays valid.
const REPORT_TTL: Duration = Duration::from_secs(10);
/// A disk stops counting as full this many percentage points below the limit, so that leadership does not flap.
const HYSTERESIS_PERCENT: f64 = 1.0;

/// The disk state of all nodes. Clones share it.
#[derive(Debug, Clone)]
pub struct Disks {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    node: NodeId,
    data_dir: PathBuf,
    /// The usage, in percent, at which a disk counts as full.
    full_at: u8,
    state: Mutex<DiskState>,
}

#[derive(Debug, Default)]
struct DiskState {
    local: Volume,
    is_full: bool,
    /// When each peer last reported, and whether its disk was full.
    peers: BTreeMap<NodeId, (Instant, bool)>,
}

/// The part of a volume that this process may use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Volume {
    /// Its size in bytes; 0 if it is unknown.
    pub bytes: u64,
    /// The free space in bytes.
    pub free: u64,
}

/// The error for a write when too few disks have free space.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the disk of {} is full, so new data is rejected while reads continue: free up space on the volume of the data directory by removing \
     other files or by enlarging it, or add a node (`covey node add`)",
    names(.nodes)
)]
pub struct DiskFullError {
    /// The nodes whose disks are full.
    nodes: Vec<NodeId>,
}

impl Disks {
    /// Monitors the volume of `data_dir`, which counts as full at `full_at` percent usage.
    pub fn new(node: NodeId, data_dir: &Path, full_at: u8) -> Self {
        let disks = Self {
            shared: Arc::new(Shared {
                node,
                data_dir: data_dir.to_owned(),
                full_at,
                state: Mutex::default(),
            }),
        };
        disks.refresh();
        disks
    }

    /// Measures the volume of this node.
    pub fn refresh(&self) {
        if let Err(error) = self.try_refresh() {
            tracing::debug!(%error, "failed to measure disk usage");
        }
    }

    /// Like [`Self::refresh`], for a caller that reports the error.
    pub fn try_refresh(&self) -> io::Result<()> {
        self.update(measure(&self.shared.data_dir)?);
        Ok(())
    }

    fn update(&self, volume: Volume) {
        let full_at = f64::from(self.shared.full_at);
        let mut state = self.lock();
        let limit = if state.is_full { full_at - HYSTERESIS_PERCENT } else { full_at };
        state.local = volume;
        state.is_full = volume.used_percent() >= limit;
    }

    /// Records a peer's disk report.
    pub fn record_peer(&self, node: NodeId, is_full: bool) {
        self.lock().peers.insert(node, (Instant::now(), is_full));
    }

    /// The volume of this node, and whether it is full.
    pub fn local(&self) -> (Volume, bool) {
        let state = self.lock();
        (state.local, state.is_full)
    }

    /// Whether this node's disk is full, or a peer has recently reported a full one.
    pub fn is_any_full(&self) -> bool {
        let state = self.lock();
        state.is_full
            || state
                .peers
                .keys()
                .any(|node| state.has_space(*node) == Some(false))
    }

    /// Whether any peer has free space.
    pub fn any_peer_has_space(&self) -> bool {
        let state = self.lock();
        state
            .peers
            .keys()
            .any(|node| state.has_space(*node) == Some(true))
    }

    /// Checks that this node has space for an artifact chunk.
    pub fn admit_file(&self) -> Result<(), DiskFullError> {
        match self.local() {
            (_, false) => Ok(()),
            (_, true) => Err(DiskFullError {
                nodes: vec![self.shared.node],
            }),
        }
    }

    /// Checks that a group's voters have space for a command's data.
    pub fn admit(
        &self,
        command: &Command,
        voters: impl FnOnce() -> Vec<NodeId>,
    ) -> Result<(), DiskFullError> {
        let state = self.lock();
        let is_any_full = state.is_full || state.peers.values().any(|(_, is_full)| *is_full);
        if !is_any_full || !adds_data(command) {
            return Ok(());
        }
        drop(state);
        let voters = voters();
        let state = self.lock();
        let has_space = |node: &NodeId| {
            if *node == self.shared.node {
                Some(!state.is_full)
            } else {
                state.has_space(*node)
            }
        };
        check(&voters, has_space)
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, DiskState> {
        self.shared.state.lock()
    }
}

impl DiskState {
    /// Whether a peer has free space, or `None` without a recent report.
    fn has_space(&self, node: NodeId) -> Option<bool> {
        let (at, is_full) = self.peers.get(&node)?;
        (at.elapsed() < REPORT_TTL).then_some(!is_full)
    }
}

impl Volume {
    /// The used share in percent; 0 if the size is unknown.
    pub fn used_percent(&self) -> f64 {
        match self.bytes {
            0 => 0.0,
            bytes => 100.0 * bytes.saturating_sub(self.free) as f64 / bytes as f64,
        }
    }
}

/// Fails if a voter is full and those with space are not a majority. Voters without a recent report (`None`) count as having no
/// space, because an entry would then depend on the full one.
fn check(voters: &[NodeId], has_space: impl Fn(&NodeId) -> Option<bool>) -> Result<(), DiskFullError> {
    let with_space = voters.iter().filter(|node| has_space(node) == Some(true)).count();
    let full: Vec<NodeId> = voters
        .iter()
        .copied()
        .filter(|node| has_space(node) == Some(false))
        .collect();
    if full.is_empty() || with_space * 2 > voters.len() {
        return Ok(());
    }
    Err(DiskFullError { nodes: full })
}

/// Whether a command adds data, as opposed to changing settings or cluster state.
fn adds_data(command: &Command) -> bool {
    command.is_high_volume()
        || matches!(
            command,
            Command::CreateModel { .. }
                | Command::CreateVersion { .. }
                | Command::PutDataset(_)
                | Command::Lifecycle(covey_state::governance::lifecycle::LifecycleCommand::Backfill(..))
                | Command::SubmitJob { .. }
                | Command::AdvanceJob { .. }
                | Command::FlushDrift { .. }
                | Command::Log(_)
                | Command::Stream(covey_state::rows::derivation::StreamCommand::Backdate(_))
                | Command::Stream(covey_state::rows::derivation::StreamCommand::Derive(_))
                | Command::Stream(covey_state::rows::derivation::StreamCommand::DeriveAll(_))
                | Command::Stream(covey_state::rows::derivation::StreamCommand::KeepJoined(..))
                | Command::Stream(covey_state::rows::derivation::StreamCommand::RepairOrder(..))
                | Command::StartPipeline { .. }
        )
}

fn measure(data_dir: &Path) -> io::Result<Volume> {
    fail::fail_point!("disk::used", |percent| {
        let used: u64 = percent.and_then(|text| text.parse().ok()).unwrap_or(0);
        Ok(Volume {
            bytes: 100 << 30,
            free: (100 - used.min(100)) << 30,
        })
    });
    let stats = rustix::fs::statvfs(data_dir)?;
    // Blocks that only root may use do not count, as in the percentage of `df`.
    let used = stats.f_blocks.saturating_sub(stats.f_bfree);
    Ok(Volume {
        bytes: used.saturating_add(stats.f_bavail).saturating_mul(stats.f_frsize),
        free: stats.f_bavail.saturating_mul(stats.f_frsize),
    })
}

fn names(nodes: &[NodeId]) -> String {
    let names: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    match names.len() {
        1 => format!("node {}", names[0]),
        _ => format!("each of the nodes {}", names.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disks() -> Disks {
        let directory = tempfile::tempdir().unwrap();
        let disks = Disks::new(NodeId::new(1), directory.path(), 95);
        use_percent(&disks, 50);
        disks
    }

    fn use_percent(disks: &Disks, used: u64) {
        disks.update(Volume {
            bytes: 1_000,
            free: 10 * (100 - used),
        });
    }

    fn voters(numbers: &[u64]) -> Vec<NodeId> {
        numbers.iter().copied().map(NodeId::new).collect()
    }

    fn model() -> Command {
        Command::CreateModel {
            name: "m".to_owned(),
            description: String::new(),
        }
    }

    #[test]
    fn single_node_rejects_data_at_the_limit_and_recovers() {
        let disks = disks();
        let admit = |command: Command| disks.admit(&command, || voters(&[1]));
        assert_eq!(admit(model()), Ok(()));
        use_percent(&disks, 95);
        let rejected = admit(model()).unwrap_err().to_string();
        for part in ["node n1", "reads continue", "free up space", "covey node add"] {
            assert!(rejected.contains(part), "{rejected}");
        }
        assert!(disks.admit_file().is_err());
        let small = Command::CancelJob { id: "j".to_owned() };
        assert_eq!(admit(small), Ok(()), "it frees space");
        use_percent(&disks, 94);
        assert!(admit(model()).is_err(), "still within the hysteresis");
        use_percent(&disks, 93);
        assert_eq!(admit(model()), Ok(()));
    }

    #[test]
    fn group_accepts_data_while_a_majority_has_space() {
        let disks = disks();
        let admit = || disks.admit(&model(), || voters(&[1, 2, 3]));
        assert_eq!(admit(), Ok(()), "no node is known to be full");
        disks.record_peer(NodeId::new(2), false);
        disks.record_peer(NodeId::new(3), true);
        assert_eq!(admit(), Ok(()), "two of three have space");
        use_percent(&disks, 99);
        assert_eq!(admit().unwrap_err().nodes, voters(&[1, 3]));
        assert!(disks.any_peer_has_space());
        disks.record_peer(NodeId::new(3), false);
        assert_eq!(admit(), Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn data_is_rejected_if_one_node_is_full_and_another_is_down() {
        let disks = disks();
        disks.record_peer(NodeId::new(2), false);
        tokio::time::advance(REPORT_TTL).await;
        disks.record_peer(NodeId::new(3), true);
        let rejected = disks.admit(&model(), || voters(&[1, 2, 3]));
        assert_eq!(rejected.unwrap_err().nodes, voters(&[3]));
    }

    #[test]
    fn the_volume_of_a_directory_is_measured() {
        let directory = tempfile::tempdir().unwrap();
        let volume = measure(directory.path()).unwrap();
        assert!(volume.bytes > 0 && volume.free <= volume.bytes, "{volume:?}");
    }
}
