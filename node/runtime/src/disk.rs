//! Tracks free space on the data volumes of all nodes.
//!
//! A node that runs out of disk space exits, and stops serving reads too. To prevent that, a group rejects new data if its quorum
//! would depend on a node with a full disk. Commands that are small, free space or move replicas are still accepted.
//!
//! Invariant: an accepted entry is never rejected later: followers accept every entry from their leader.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use covey_state::{Command, NodeId};
use tokio::time::Instant;

/// How long a peer's disk report stays valid.
const FORGET_AFTER: Duration = Duration::from_secs(10);
/// A disk stops counting as full this many percentage points below the limit, so that leadership does not flap.
const RELIEF_PERCENT: f64 = 1.0;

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
    seen: Mutex<Seen>,
}

#[derive(Debug, Default)]
struct Seen {
    here: Volume,
    is_full: bool,
    /// When each peer last reported, and whether its disk was full.
    others: BTreeMap<NodeId, (Instant, bool)>,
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
pub struct NoRoom {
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
                seen: Mutex::default(),
            }),
        };
        disks.look();
        disks
    }

    /// Measures the volume of this node.
    pub fn look(&self) {
        match measure(&self.shared.data_dir) {
            Ok(volume) => self.found(volume),
            Err(error) => tracing::debug!(%error, "failed to measure disk usage"),
        }
    }

    fn found(&self, volume: Volume) {
        let full_at = f64::from(self.shared.full_at);
        let mut seen = self.lock();
        let limit = if seen.is_full {
            full_at - RELIEF_PERCENT
        } else {
            full_at
        };
        seen.here = volume;
        seen.is_full = volume.used_percent() >= limit;
    }

    /// Records a peer's disk report.
    pub fn heard(&self, node: NodeId, is_full: bool) {
        self.lock().others.insert(node, (Instant::now(), is_full));
    }

    /// The volume of this node, and whether it is full.
    pub fn here(&self) -> (Volume, bool) {
        let seen = self.lock();
        (seen.here, seen.is_full)
    }

    /// Whether any peer has free space.
    pub fn others_have_room(&self) -> bool {
        let seen = self.lock();
        seen.others.keys().any(|node| seen.room_of(*node) == Some(true))
    }

    /// Checks that this node has space for an artifact chunk.
    pub fn admit_file(&self) -> Result<(), NoRoom> {
        match self.here() {
            (_, false) => Ok(()),
            (_, true) => Err(NoRoom {
                nodes: vec![self.shared.node],
            }),
        }
    }

    /// Checks that a group's voters have space for a command's data.
    pub fn admit(&self, command: &Command, voters: impl FnOnce() -> Vec<NodeId>) -> Result<(), NoRoom> {
        let seen = self.lock();
        let is_any_full = seen.is_full || seen.others.values().any(|(_, is_full)| *is_full);
        if !is_any_full || !adds_data(command) {
            return Ok(());
        }
        drop(seen);
        let voters = voters();
        let seen = self.lock();
        let room = |node: &NodeId| match *node == self.shared.node {
            true => Some(!seen.is_full),
            false => seen.room_of(*node),
        };
        check(&voters, room)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Seen> {
        self.shared.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Seen {
    /// Whether a peer has free space, or `None` without a recent report.
    fn room_of(&self, node: NodeId) -> Option<bool> {
        let (at, is_full) = self.others.get(&node)?;
        (at.elapsed() < FORGET_AFTER).then_some(!is_full)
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
fn check(voters: &[NodeId], room: impl Fn(&NodeId) -> Option<bool>) -> Result<(), NoRoom> {
    let with_room = voters.iter().filter(|node| room(node) == Some(true)).count();
    let full: Vec<NodeId> = voters
        .iter()
        .copied()
        .filter(|node| room(node) == Some(false))
        .collect();
    if full.is_empty() || with_room * 2 > voters.len() {
        return Ok(());
    }
    Err(NoRoom { nodes: full })
}

/// Whether a command adds data, as opposed to changing settings or cluster state.
fn adds_data(command: &Command) -> bool {
    command.comes_in_masses()
        || matches!(
            command,
            Command::CreateModel { .. }
                | Command::CreateVersion { .. }
                | Command::PutDataset(_)
                | Command::SubmitJob { .. }
                | Command::AdvanceJob { .. }
                | Command::FlushDrift { .. }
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
    let found = rustix::fs::statvfs(data_dir)?;
    // Blocks that only root may use do not count, as in the percentage of `df`.
    let used = found.f_blocks.saturating_sub(found.f_bfree);
    Ok(Volume {
        bytes: used.saturating_add(found.f_bavail).saturating_mul(found.f_frsize),
        free: found.f_bavail.saturating_mul(found.f_frsize),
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
        let here = tempfile::tempdir().unwrap();
        let disks = Disks::new(NodeId::new(1), here.path(), 95);
        use_percent(&disks, 50);
        disks
    }

    fn use_percent(disks: &Disks, used: u64) {
        disks.found(Volume {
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
    fn a_node_alone_refuses_data_from_the_limit_on_and_takes_it_again_when_there_is_room() {
        let disks = disks();
        let admit = |command: Command| disks.admit(&command, || voters(&[1]));
        assert_eq!(admit(model()), Ok(()));
        use_percent(&disks, 95);
        let refused = admit(model()).unwrap_err().to_string();
        for part in ["node n1", "reads continue", "free up space", "covey node add"] {
            assert!(refused.contains(part), "{refused}");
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
    fn a_group_goes_on_as_long_as_a_majority_has_room_and_needs_no_full_node() {
        let disks = disks();
        let admit = || disks.admit(&model(), || voters(&[1, 2, 3]));
        assert_eq!(admit(), Ok(()), "no node is known to be full");
        disks.heard(NodeId::new(2), false);
        disks.heard(NodeId::new(3), true);
        assert_eq!(admit(), Ok(()), "two of three have space");
        use_percent(&disks, 99);
        assert_eq!(admit().unwrap_err().nodes, voters(&[1, 3]));
        assert!(disks.others_have_room());
        disks.heard(NodeId::new(3), false);
        assert_eq!(admit(), Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_node_is_not_used_up_while_another_is_away() {
        let disks = disks();
        disks.heard(NodeId::new(2), false);
        tokio::time::advance(FORGET_AFTER).await;
        disks.heard(NodeId::new(3), true);
        let refused = disks.admit(&model(), || voters(&[1, 2, 3]));
        assert_eq!(refused.unwrap_err().nodes, voters(&[3]));
    }

    #[test]
    fn the_volume_of_a_directory_is_measured() {
        let here = tempfile::tempdir().unwrap();
        let volume = measure(here.path()).unwrap();
        assert!(volume.bytes > 0 && volume.free <= volume.bytes, "{volume:?}");
    }
}
