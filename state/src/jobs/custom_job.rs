//! Custom jobs, which run a command or container image.
//!
//! A custom job is leased to one node at a time, for as long as that node keeps advancing it. Its checkpoint is the tail of its
//! output.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::id::Timestamp;
use crate::jobs::job::{Job, JobState};
use crate::time_span::{DAY, HOUR, SECOND};

/// Lease duration from the job's last update, in microseconds.
pub const LEASE_MICROS: i64 = 20 * SECOND;
/// Size of the retained output tail, in bytes.
pub const LOG_BYTES_MAX: usize = 128 << 10;
/// Maximum combined size of command, environment and files, in bytes.
pub const PROGRAM_BYTES_MAX: usize = 256 << 10;
/// Maximum number of arguments, of environment variables, and of files.
pub const PARTS_MAX: usize = 100;
/// Minimum memory limit, in bytes.
pub const MEMORY_BYTES_MIN: u64 = 16 << 20;
/// Maximum number of CPUs.
pub const CPUS_MAX: u32 = 1_024;
/// Maximum time limit, in microseconds.
pub const TIME_MICROS_MAX: i64 = 7 * DAY;

/// A custom job's resource limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Resources {
    /// Memory, in bytes.
    #[n(0)]
    pub memory_bytes: u64,
    /// CPUs, capped at the number the node has.
    #[n(1)]
    pub cpus: u32,
    /// Time limit per attempt, in microseconds.
    #[n(2)]
    pub time_micros: i64,
}

impl Resources {
    /// The default limits.
    pub const DEFAULT: Self = Self {
        memory_bytes: 2 << 30,
        cpus: 1,
        time_micros: HOUR,
    };
}

/// A custom job's network access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Network {
    /// The same access as its node.
    #[n(0)]
    Host,
    /// No access, not even to the cluster.
    #[n(1)]
    None,
}

/// A command or a container image, with all that it needs to run.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Program {
    /// The executable and its arguments; with an image, the container's arguments.
    #[n(0)]
    pub command: Vec<String>,
    /// The container image; `None` runs the command as the node's user.
    #[n(1)]
    pub image: Option<String>,
    /// Environment variables.
    #[n(2)]
    pub environment: BTreeMap<String, String>,
    /// The contents of the files in its directory, by name.
    #[n(3)]
    pub files: BTreeMap<String, String>,
    /// Resource limits.
    #[n(4)]
    pub resources: Resources,
    /// Network access.
    #[n(5)]
    pub network: Network,
    /// The role of its token, which is one of the submitter's.
    #[n(6)]
    pub role: String,
    /// The project that its token is limited to. Since cluster version 3.
    #[n(7)]
    pub project: Option<String>,
}

/// Whether a node may claim a custom job: it is pending, or its lease has expired.
pub fn is_claimable(job: &Job, now: Timestamp) -> bool {
    match job.state {
        JobState::Pending => true,
        JobState::Running => job.updated_at.plus_micros(LEASE_MICROS) <= now,
        JobState::Succeeded { .. } | JobState::Failed { .. } | JobState::Cancelled => false,
    }
}
