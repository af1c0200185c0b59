//! The bugs that a binary built with `covey/planted-bugs` can enable, with the faults and workloads that should reveal each.

use crate::fault::FaultKind;
use crate::workload::WorkloadKind;

/// A planted bug. The storage crate implements and documents them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum PlantedBug {
    /// Writes are acknowledged before they are synced
    AckBeforeFsync,
    /// A vote is granted but not persisted
    ForgetVote,
    /// A restarted replica applies its last entry again
    ApplyTwiceAfterRestart,
    /// A restarted node votes immediately
    LeaseAfterRestart,
    /// Changes are stored without the applied index
    DropAppliedIndex,
    /// Snapshots omit the responses used for deduplication
    SnapshotWithoutDedup,
    /// A leader serves linearizable reads without confirming its leadership
    SkipReadIndex,
}

impl PlantedBug {
    /// The environment variable that enables a bug.
    pub const VARIABLE: &str = "COVEY_PLANTED_BUG";

    /// All bugs.
    pub const ALL: [Self; 7] = [
        Self::AckBeforeFsync,
        Self::ForgetVote,
        Self::ApplyTwiceAfterRestart,
        Self::LeaseAfterRestart,
        Self::DropAppliedIndex,
        Self::SnapshotWithoutDedup,
        Self::SkipReadIndex,
    ];

    /// The bug's name, as used in the environment variable.
    pub fn name(self) -> &'static str {
        match self {
            Self::AckBeforeFsync => "ack-before-fsync",
            Self::ForgetVote => "forget-vote",
            Self::ApplyTwiceAfterRestart => "apply-twice-after-restart",
            Self::LeaseAfterRestart => "lease-after-restart",
            Self::DropAppliedIndex => "drop-applied-index",
            Self::SnapshotWithoutDedup => "snapshot-without-dedup",
            Self::SkipReadIndex => "skip-read-index",
        }
    }

    /// The faults that can reveal the bug.
    pub fn faults(self) -> &'static [FaultKind] {
        match self {
            Self::AckBeforeFsync => &[FaultKind::PowerLoss, FaultKind::SlowDisk],
            Self::ForgetVote | Self::LeaseAfterRestart => &[
                FaultKind::PowerLoss,
                FaultKind::Kill,
                FaultKind::Blackout,
                FaultKind::OneWay,
                FaultKind::Bridge,
                FaultKind::Latency,
            ],
            Self::ApplyTwiceAfterRestart | Self::DropAppliedIndex => {
                &[FaultKind::Kill, FaultKind::Blackout, FaultKind::Snapshot]
            }
            Self::SnapshotWithoutDedup => &[
                FaultKind::Pause,
                FaultKind::Kill,
                FaultKind::Partition,
                FaultKind::Replace,
            ],
            Self::SkipReadIndex => &[FaultKind::Pause, FaultKind::Partition, FaultKind::OneWay],
        }
    }

    /// The workloads whose guarantees the bug violates.
    pub fn workloads(self) -> &'static [WorkloadKind] {
        match self {
            Self::AckBeforeFsync | Self::ForgetVote | Self::LeaseAfterRestart => &[
                WorkloadKind::Register,
                WorkloadKind::Append,
                WorkloadKind::Rows,
                WorkloadKind::Set,
            ],
            Self::ApplyTwiceAfterRestart | Self::DropAppliedIndex | Self::SnapshotWithoutDedup => &[
                WorkloadKind::Set,
                WorkloadKind::Window,
                WorkloadKind::Append,
                WorkloadKind::Bank,
            ],
            Self::SkipReadIndex => &[WorkloadKind::Register, WorkloadKind::Rows, WorkloadKind::Window],
        }
    }
}
