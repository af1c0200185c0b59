//! Deliberate bugs that can be enabled, one at a time, to check that the simulation and the tests find them.
//!
//! They require the `planted-bugs` feature. Without it, [`is_planted`] is false and compiled away.

#[cfg(all(feature = "planted-bugs", not(debug_assertions)))]
compile_error!("`planted-bugs` is for tests and must not be enabled in release builds");

use std::fmt;
use std::str::FromStr;
#[cfg(feature = "planted-bugs")]
use std::sync::OnceLock;

/// A bug that can be enabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// The committer reports jobs as durable before it has synced them.
    AckBeforeFsync,
    /// A vote is granted but not persisted.
    ForgetVote,
    /// A restarted replica reapplies its last applied entry.
    ApplyTwiceAfterRestart,
    /// A restarted node votes immediately, although a leader may still rely on its lease.
    LeaseAfterRestart,
    /// A batch of changes is stored without the applied index.
    DropAppliedIndex,
    /// Snapshots omit the responses stored for deduplication.
    SnapshotWithoutDedup,
    /// A leader serves linearizable reads without confirming with a quorum that it still leads.
    SkipReadIndex,
    /// Writes between the beginning of a split and its cut do not reach the child.
    SplitWithoutMirror,
    /// A child does not inherit the responses stored for deduplication.
    SplitWithoutDedup,
    /// A parent neither hides nor purges the entities that it has given away.
    KeepMovedEntities,
    /// A node starts the child of a cut that it has already handled.
    StartChildAgain,
    /// A fenced node acknowledges no writes, but serves reads.
    FenceOmitsReads,
    /// A derived view stores no tie ranks once its log has restarted after a restore or a recovery.
    NoRankAfterRestore,
    /// A recovery deletes the events that a stream lacks from its views, although they have the last copies.
    DeleteLastCopies,
    /// Views are reported as complete during their reconciliation.
    HideIncompleteViews,
}

impl Bug {
    /// All bugs.
    pub const ALL: [Self; 15] = [
        Self::AckBeforeFsync,
        Self::ForgetVote,
        Self::ApplyTwiceAfterRestart,
        Self::LeaseAfterRestart,
        Self::DropAppliedIndex,
        Self::SnapshotWithoutDedup,
        Self::SkipReadIndex,
        Self::SplitWithoutMirror,
        Self::SplitWithoutDedup,
        Self::KeepMovedEntities,
        Self::StartChildAgain,
        Self::FenceOmitsReads,
        Self::NoRankAfterRestore,
        Self::DeleteLastCopies,
        Self::HideIncompleteViews,
    ];
}

impl fmt::Display for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::AckBeforeFsync => "ack-before-fsync",
            Self::ForgetVote => "forget-vote",
            Self::ApplyTwiceAfterRestart => "apply-twice-after-restart",
            Self::LeaseAfterRestart => "lease-after-restart",
            Self::DropAppliedIndex => "drop-applied-index",
            Self::SnapshotWithoutDedup => "snapshot-without-dedup",
            Self::SkipReadIndex => "skip-read-index",
            Self::SplitWithoutMirror => "split-without-mirror",
            Self::SplitWithoutDedup => "split-without-dedup",
            Self::KeepMovedEntities => "keep-moved-entities",
            Self::StartChildAgain => "start-child-again",
            Self::FenceOmitsReads => "fence-omits-reads",
            Self::NoRankAfterRestore => "no-rank-after-restore",
            Self::DeleteLastCopies => "delete-last-copies",
            Self::HideIncompleteViews => "hide-incomplete-views",
        })
    }
}

/// The name of an unknown bug.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown planted bug `{0}`")]
pub struct UnknownBug(String);

impl FromStr for Bug {
    type Err = UnknownBug;

    fn from_str(text: &str) -> Result<Self, UnknownBug> {
        let found = Self::ALL.into_iter().find(|bug| bug.to_string() == text);
        found.ok_or_else(|| UnknownBug(text.to_owned()))
    }
}

/// The bug that is enabled in this process.
#[cfg(feature = "planted-bugs")]
static PLANTED: OnceLock<Bug> = OnceLock::new();

/// Enables a bug for the life of the process. Only the first call has an effect.
#[cfg(feature = "planted-bugs")]
pub fn plant(bug: Bug) {
    PLANTED.get_or_init(|| bug);
}

/// Whether a bug is enabled.
#[cfg(feature = "planted-bugs")]
pub fn is_planted(bug: Bug) -> bool {
    PLANTED.get() == Some(&bug)
}

/// Whether a bug is enabled. Always false in this build.
#[cfg(not(feature = "planted-bugs"))]
pub const fn is_planted(_: Bug) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_and_no_bug_is_enabled_by_default() {
        for bug in Bug::ALL {
            assert_eq!(bug.to_string().parse(), Ok(bug));
            assert!(!is_planted(bug));
        }
        assert!("none".parse::<Bug>().is_err());
    }
}
