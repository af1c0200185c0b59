//! Probation: how long a new replica must not vote, on a node that may have been a member of the group before.
//!
//! If a group moves away from a node and back, its log contains memberships in which that node votes, perhaps as the only one.
//! While the new replica catches up, it passes through these entries, and as long as one of them is its newest membership, it
//! would consider itself a voter: it could elect itself, or vote for another replica that is as far behind. So it neither votes
//! nor campaigns until it has a membership that is newer than its own admission.
//!
//! Invariant: if two leaders admit the same replica, the probation from the later term applies.

use bytes::Bytes;

use crate::error::Error;

/// The end of the log of the leader that admits a replica, before the admission. The probation lasts until the replica has a
/// newer membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Probation {
    /// The leader's term.
    pub term: u64,
    /// The index of its last entry; memberships up to it are older than the admission.
    pub index: u64,
}

impl Probation {
    /// The probation of a prepared replica, which no membership ends: its node ends it by bootstrapping the group, or a leader that
    /// admits the replica replaces it.
    pub const UNTIL_BOOTSTRAP: Self = Self {
        term: 0,
        index: u64::MAX,
    };

    /// The ended probation of a prepared replica whose group has been bootstrapped.
    pub(crate) const ENDED: Self = Self {
        term: u64::MAX,
        index: 0,
    };

    /// Whether a replica whose newest membership is at this index is still on probation.
    pub(crate) fn is_active(self, membership: Option<u64>) -> bool {
        self != Self::ENDED && membership.is_none_or(|membership| membership <= self.index)
    }

    /// Whether it replaces the probation that an earlier leader gave.
    pub(crate) const fn replaces(self, earlier: Self) -> bool {
        self.term > earlier.term
    }

    /// Encodes the term and index as big-endian integers.
    pub(crate) fn store(self) -> Bytes {
        [self.term.to_be_bytes(), self.index.to_be_bytes()]
            .concat()
            .into()
    }

    /// Decodes a stored probation.
    pub(crate) fn load(bytes: &[u8]) -> Result<Self, Error> {
        let number = |bytes: &[u8; 8]| u64::from_be_bytes(*bytes);
        match bytes.split_first_chunk() {
            Some((term, rest)) if rest.len() == size_of::<u64>() => Ok(Self {
                term: number(term),
                index: rest.first_chunk().map_or(0, number),
            }),
            Some(_) | None => Err(Error::decode(
                "probation",
                format!("it has {} bytes", bytes.len()),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROBATION: Probation = Probation { term: 4, index: 105 };

    #[test]
    fn it_ends_with_the_first_membership_after_the_admission() {
        assert!(PROBATION.is_active(None));
        assert!(PROBATION.is_active(Some(105)));
        assert!(!PROBATION.is_active(Some(106)));
    }

    #[test]
    fn memberships_do_not_affect_bootstrap_or_ended_probation() {
        assert!(Probation::UNTIL_BOOTSTRAP.is_active(Some(u64::MAX - 1)));
        assert!(!Probation::ENDED.is_active(None) && !Probation::ENDED.is_active(Some(0)));
        assert!(PROBATION.replaces(Probation::UNTIL_BOOTSTRAP) && !PROBATION.replaces(Probation::ENDED));
    }

    #[test]
    fn later_term_wins_even_with_shorter_log() {
        let later = Probation { term: 5, index: 101 };
        assert!(later.replaces(PROBATION) && !PROBATION.replaces(later) && !PROBATION.replaces(PROBATION));
    }

    #[test]
    fn round_trips_and_rejects_truncated_input() {
        assert_eq!(Probation::load(&PROBATION.store()).unwrap(), PROBATION);
        assert!(Probation::load(&PROBATION.store()[..9]).is_err());
    }
}
