//! The limits that all callers of a project share.

use minicbor::{Decode, Encode};

use crate::access::Limits;

/// A project's quota. The default value limits nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub struct Quota {
    /// The limits on the sum of the project's requests, and on the rows in its views.
    #[n(0)]
    pub limits: Limits,
    /// Pending and running jobs, cluster-wide.
    #[n(1)]
    pub running_jobs: Option<u64>,
}

impl Quota {
    /// Whether no limit is set.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// Each limit with its name.
    pub fn named(self) -> impl Iterator<Item = (&'static str, Option<u64>)> {
        let jobs = ("running_jobs", self.running_jobs);
        self.limits.named().into_iter().chain([jobs])
    }
}
