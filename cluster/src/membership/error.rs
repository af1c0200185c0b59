//! Membership change errors.

use covey_state::GroupId;

use crate::error::Error;

/// Why a group's members could not be changed. The next pass tries again.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    /// An operation of this node's host failed.
    #[error(transparent)]
    Host(#[from] Error),
    /// Something is not available yet, for instance a leader; no action is needed.
    #[error("{0} is not available now")]
    Unavailable(String),
    /// Another node rejected the request.
    #[error("{0}")]
    Rejected(String),
    /// A corrupt replica is needed, because too few others are intact.
    #[error("group {group} is left with {intact} intact voters of {voters}, which is not a majority")]
    NoMajority {
        group: GroupId,
        /// Intact voters, excluding the corrupt one.
        intact: usize,
        voters: usize,
    },
}

impl MembershipError {
    /// Returns the more informative error: a leader's rejection takes precedence over a not-leader error.
    pub(super) fn or(self, earlier: Self) -> Self {
        let is_generic = |error: &Self| matches!(error, Self::Unavailable(_) | Self::Host(_));
        if is_generic(&self) && !is_generic(&earlier) { earlier } else { self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_rejection_takes_precedence() {
        let rejected = || MembershipError::Rejected("too few are intact".to_owned());
        let unavailable = || MembershipError::Unavailable("the leader".to_owned());
        assert!(matches!(
            unavailable().or(rejected()),
            MembershipError::Rejected(_)
        ));
        assert!(matches!(
            rejected().or(unavailable()),
            MembershipError::Rejected(_)
        ));
        assert!(matches!(
            unavailable().or(unavailable()),
            MembershipError::Unavailable(_)
        ));
    }
}
