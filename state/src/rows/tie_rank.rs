//! Orders a derived view's events with equal times by their IDs, because each view receives them in another order (`docs/internals/design/ingestion.md`).
//!
//! Such rows sort by their `log_index`, so a derived view stores a hash of the ID, the *rank*, in its high bits. A restored or recovered log
//! continues at the time in microseconds, and the bits of such an index that no longer fit move to the `ordinal`:
//!
//! ```text
//! log_index: 1 | rank, 23 bits | low 40 bits of the entry's index
//! ordinal:   high 12 bits of the entry's index | position in the entry, 20 bits
//! ```
//!
//! Before cluster version 5, such rows have no rank. Rows that share a [`Slot`] are stored again by one entry, in the order of their IDs.
//!
//! Invariant: a row is compared with a position in the log only through [`entry_index`].

use crate::entity::{EntityKey, KeyPart};
use crate::id::Timestamp;
use crate::machine::planted::{Bug, is_planted};
use crate::machine::validation::ROWS_MAX;
use crate::machine::version::{ClusterFeature, ClusterVersion};
use crate::row::RowVersion;
use crate::rows::event::VERSIONS_MAX;

/// The maximum number of events in a [`Slot`] that are ordered by ID. Only IDs that were chosen to collide exceed it.
pub const COLLISIONS_MAX: usize = 100;

const LOW_INDEX_BITS: u32 = 40;
const LOW_INDEX_MASK: u64 = (1 << LOW_INDEX_BITS) - 1;
const RANK_BITS: u32 = 23;
const RANK_MASK: u64 = (1 << RANK_BITS) - 1;
const HAS_RANK: u64 = 1 << (LOW_INDEX_BITS + RANK_BITS);
const POSITION_BITS: u32 = 20;
/// Enough for the microseconds until the year 2112.
const INDEX_BITS: u32 = LOW_INDEX_BITS + u32::BITS - POSITION_BITS;

// An entry numbers its own rows, a copy for each of them and for each stored version of their events, and the rows of one slot.
const _: () = assert!(ROWS_MAX * (2 + VERSIONS_MAX) + COLLISIONS_MAX < 1 << POSITION_BITS);

/// Gives the rows that one log entry stores in a derived view their `log_index` and `ordinal`.
#[derive(Debug, Clone, Copy)]
pub struct Ranker {
    index: u64,
    has_ranks: bool,
}

/// The times and the rank of a row. Rows sort by it, and those of different events share one only if their ranks collide.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slot {
    pub event_time: Timestamp,
    pub created_time: Timestamp,
    /// `None` for a row without a rank, which sorts before all others with its times.
    pub rank: Option<u32>,
}

impl Ranker {
    /// For the entry at `index`.
    pub fn new(index: u64, version: ClusterVersion) -> Self {
        let is_wide = version.supports(ClusterFeature::EventOrder) && !is_planted(Bug::NoRankAfterRestore);
        let bits = if is_wide { INDEX_BITS } else { LOW_INDEX_BITS };
        Self {
            index,
            has_ranks: index >> bits == 0,
        }
    }

    /// Whether the index leaves enough bits for a rank.
    pub const fn has_ranks(self) -> bool {
        self.has_ranks
    }

    /// The `log_index` of this event's rows.
    pub fn log_index(self, event: &EntityKey) -> u64 {
        if !self.has_ranks {
            return self.index;
        }
        HAS_RANK | (u64::from(rank(event)) << LOW_INDEX_BITS) | (self.index & LOW_INDEX_MASK)
    }

    /// The `ordinal` of the row at this position of the entry.
    pub const fn ordinal(self, position: u32) -> u32 {
        if !self.has_ranks {
            return position;
        }
        ((self.index >> LOW_INDEX_BITS) as u32) << POSITION_BITS | position
    }
}

impl Slot {
    /// The slot in which a row is stored.
    pub const fn of(row: RowVersion) -> Self {
        let rank = (row.log_index >> LOW_INDEX_BITS & RANK_MASK) as u32;
        Self {
            event_time: row.event_time,
            created_time: row.created_time,
            rank: if row.log_index < HAS_RANK { None } else { Some(rank) },
        }
    }

    /// The slot in which a row of this event belongs.
    pub fn wanted(row: RowVersion, event: &EntityKey) -> Self {
        Self {
            rank: Some(rank(event)),
            ..Self::of(row)
        }
    }

    pub const fn times(self) -> (Timestamp, Timestamp) {
        (self.event_time, self.created_time)
    }

    /// The maximum version in the slot.
    pub fn newest(self) -> RowVersion {
        let ranked = |rank: u32| HAS_RANK | (u64::from(rank) << LOW_INDEX_BITS) | LOW_INDEX_MASK;
        RowVersion {
            event_time: self.event_time,
            created_time: self.created_time,
            log_index: self.rank.map_or(HAS_RANK - 1, ranked),
            ordinal: u32::MAX,
        }
    }
}

/// The index of the entry that stored a row.
#[inline]
pub const fn entry_index(row: RowVersion) -> u64 {
    if row.log_index < HAS_RANK {
        row.log_index
    } else {
        ((row.ordinal >> POSITION_BITS) as u64) << LOW_INDEX_BITS | (row.log_index & LOW_INDEX_MASK)
    }
}

fn rank(event: &EntityKey) -> u32 {
    (event.0.iter().fold(0, add_part) & RANK_MASK) as u32
}

/// Ranks are stored, so this must not change. Consecutive integers mostly get consecutive ranks, so that their rows are appended.
fn add_part(hash: u64, part: &KeyPart) -> u64 {
    match part {
        KeyPart::Int64(number) => {
            let number = number.cast_unsigned();
            mix(mix(hash) ^ (number >> RANK_BITS)).wrapping_add(number)
        }
        KeyPart::String(text) => text
            .bytes()
            .fold(mix(!hash), |hash, byte| mix(hash ^ u64::from(byte))),
    }
}

/// The finalizer of `SplitMix64`. It maps zero to zero.
const fn mix(bits: u64) -> u64 {
    let bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(index: u64, version: ClusterVersion, event: i64) -> RowVersion {
        let ranker = Ranker::new(index, version);
        RowVersion {
            log_index: ranker.log_index(&EntityKey::integer(event)),
            ordinal: ranker.ordinal(7),
            ..RowVersion::OLDEST
        }
    }

    #[test]
    fn small_indexes_are_stored_as_in_release_0_4() {
        for version in [ClusterVersion::V4, ClusterVersion::V5] {
            let row = stored(9, version, 3);
            assert_eq!((row.log_index, row.ordinal), (0x8000_0300_0000_0009, 7));
        }
    }

    #[test]
    fn large_indexes_get_a_rank_from_version_5() {
        let index = 0x6_6543_2100_0009;
        let row = stored(index, ClusterVersion::V4, 3);
        assert_eq!((row.log_index, row.ordinal), (index, 7));
        let row = stored(index, ClusterVersion::V5, 3);
        assert_eq!((row.log_index, row.ordinal), (0x8000_0343_2100_0009, 0x6650_0007));
    }

    #[test]
    fn index_is_recovered() {
        for index in [0, 7, (1 << 40) - 1, 1 << 40, (1 << 52) - 1, 1 << 52, HAS_RANK - 1] {
            for version in [ClusterVersion::V4, ClusterVersion::V5] {
                assert_eq!(entry_index(stored(index, version, -1)), index);
            }
        }
    }
}
