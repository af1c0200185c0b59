//! What has started a pipeline run. The cooldown and automatic retests depend on it.

use minicbor::{Decode, Encode};

use super::Holdout;
use crate::id::Timestamp;

/// What has started a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Cause {
    #[n(0)]
    User,
    #[n(1)]
    Schedule,
    #[n(2)]
    Drift {
        /// The start of the first of the consecutive windows with an alert.
        #[n(0)]
        since: Timestamp,
    },
    #[n(3)]
    Retest(#[n(0)] Retest),
}

/// A run that trains nothing, and tests an undecided candidate on more labels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Retest {
    /// The run that last tested the candidate.
    #[n(0)]
    pub of: u64,
    /// The candidate's version.
    #[n(1)]
    pub candidate: u64,
    /// 2 for the candidate's first retest.
    #[n(2)]
    pub look: u32,
    /// The holdout set of the run `of`, which the retest extends.
    #[n(3)]
    pub holdout: Holdout,
    /// Whether drift or a schedule has started the run that trained the candidate.
    #[n(4)]
    pub is_automatic: bool,
}

impl Cause {
    /// Its name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Schedule => "schedule",
            Self::Drift { .. } => "drift",
            Self::Retest(_) => "retest",
        }
    }

    /// When the drift began, if the cause is drift.
    pub const fn drift_start(self) -> Option<Timestamp> {
        match self {
            Self::Drift { since } => Some(since),
            Self::User | Self::Schedule | Self::Retest(_) => None,
        }
    }

    pub(super) const fn is_automatic(self) -> bool {
        match self {
            Self::User => false,
            Self::Schedule | Self::Drift { .. } => true,
            Self::Retest(retest) => retest.is_automatic,
        }
    }
}
