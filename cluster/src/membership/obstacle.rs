//! Membership change errors.

use covey_state::GroupId;

use crate::error::Error;

/// Why a group's members could not be changed. The next pass tries again.
#[derive(Debug, thiserror::Error)]
pub enum Obstacle {
    /// An operation of this node's host failed.
    #[error(transparent)]
    Host(#[from] Error),
    /// Something is not available yet, for instance a leader; no action is needed.
    #[error("{0} is not available now")]
    Waits(String),
    /// Another node rejected the request.
    #[error("{0}")]
    Refused(String),
    /// A corrupt replica is needed, because too few others are intact.
    #[error("group {group} is left with {intact} intact voters of {voters}, which is not a majority")]
    NoMajority {
        /// The group.
        group: GroupId,
        /// Intact voters, excluding the corrupt one.
        intact: usize,
        /// All voters.
        voters: usize,
    },
}

impl Obstacle {
    /// Returns the more informative error: a leader's rejection takes precedence over a not-leader error.
    pub(super) fn or(self, earlier: Self) -> Self {
        let says_little = |obstacle: &Self| matches!(obstacle, Self::Waits(_) | Self::Host(_));
        if says_little(&self) && !says_little(&earlier) {
            earlier
        } else {
            self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_leader_says_outweighs_that_others_do_not_lead() {
        let refused = || Obstacle::Refused("too few are intact".to_owned());
        let waits = || Obstacle::Waits("the leader".to_owned());
        assert!(matches!(waits().or(refused()), Obstacle::Refused(_)));
        assert!(matches!(refused().or(waits()), Obstacle::Refused(_)));
        assert!(matches!(waits().or(waits()), Obstacle::Waits(_)));
    }
}
