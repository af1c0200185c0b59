//! Programs: the commands and container images that jobs run.
//!
//! A job with a program belongs to one node at a time, for as long as that node keeps moving it. Its checkpoint is the end of what the
//! program has written.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::id::Timestamp;
use crate::job::{Job, JobState};
use crate::window::{DAY, HOUR, SECOND};

/// How long a job stays with a node after that has last moved it, in microseconds.
pub const LEASE_MICROS: i64 = 20 * SECOND;
/// The bytes of a program's output that are kept: the last ones.
pub const LOG_BYTES_MAX: usize = 128 << 10;
/// The most bytes of command, environment and files together.
pub const PROGRAM_BYTES_MAX: usize = 256 << 10;
/// The most words of a command, variables of an environment, and files.
pub const PARTS_MAX: usize = 100;
/// The least memory, in bytes.
pub const MEMORY_BYTES_MIN: u64 = 16 << 20;
/// The most processors.
pub const PROCESSORS_MAX: u32 = 1_024;
/// The longest time, in microseconds.
pub const TIME_MICROS_MAX: i64 = 7 * DAY;

/// What a program may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Resources {
    /// Memory, in bytes.
    #[n(0)]
    pub memory_bytes: u64,
    /// Processors; a node that has fewer gives all of them.
    #[n(1)]
    pub processors: u32,
    /// The time of one attempt, in microseconds.
    #[n(2)]
    pub time_micros: i64,
}

impl Resources {
    /// What a program gets that asks for nothing.
    pub const USUAL: Self = Self {
        memory_bytes: 2 << 30,
        processors: 1,
        time_micros: HOUR,
    };
}

/// What a program can reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Network {
    /// Whatever its node can reach.
    #[n(0)]
    Host,
    /// Nothing, not even the cluster.
    #[n(1)]
    None,
}

/// A command or a container image, with all that it needs to run.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Program {
    /// The program and its arguments; with an image, what the container is given.
    #[n(0)]
    pub command: Vec<String>,
    /// The container image; `None` runs the command as the node's user.
    #[n(1)]
    pub image: Option<String>,
    /// Variables of its environment.
    #[n(2)]
    pub environment: BTreeMap<String, String>,
    /// The texts in its folder, by file name.
    #[n(3)]
    pub files: BTreeMap<String, String>,
    /// What it may use.
    #[n(4)]
    pub resources: Resources,
    /// What it can reach.
    #[n(5)]
    pub network: Network,
    /// The role of its token, which is one of the submitter's.
    #[n(6)]
    pub role: String,
}

/// Whether a node may take a job with a program: nobody has begun it, or its node has fallen silent.
pub fn is_free(job: &Job, now: Timestamp) -> bool {
    match job.state {
        JobState::Pending => true,
        JobState::Running => job.updated_at.plus_micros(LEASE_MICROS) <= now,
        JobState::Succeeded { .. } | JobState::Failed { .. } | JobState::Cancelled => false,
    }
}
