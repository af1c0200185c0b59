//! Orders a derived view's events with equal times by their IDs, because each view receives them in another order (`docs/internals/design/ingestion.md`).
//!
//! Such rows sort by their `log_index`, so a derived view stores a rank in its high bits:
//!
//! ```text
//! 1 | rank, 23 bits | index of the log entry, 40 bits
//! ```
//!
//! Invariant: a row's `log_index` is compared with a position in the log only through [`entry_index`].

use crate::entity::{EntityKey, KeyPart};

const INDEX_BITS: u32 = 40;
const RANK_BITS: u32 = 23;
const HAS_RANK: u64 = 1 << (INDEX_BITS + RANK_BITS);

/// The `log_index` of an event's row that the entry at `index` stores. It has no rank if the index leaves no room.
pub fn ranked(index: u64, event: &EntityKey) -> u64 {
    if index >> INDEX_BITS > 0 {
        return index;
    }
    HAS_RANK | (event.0.iter().fold(0, add_part) << INDEX_BITS) | index
}

/// The index of the entry that stored a row with this `log_index`.
#[inline]
pub const fn entry_index(log_index: u64) -> u64 {
    if log_index < HAS_RANK {
        log_index
    } else {
        log_index & ((1 << INDEX_BITS) - 1)
    }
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

    #[test]
    fn rank_takes_precedence_over_index() {
        assert_eq!(ranked(9, &EntityKey::integer(3)), 0x8000_0300_0000_0009);
        let one = EntityKey::text("a");
        let other = EntityKey::text("b");
        assert_eq!(
            ranked(1, &one).cmp(&ranked(2, &other)),
            ranked(2, &one).cmp(&ranked(1, &other))
        );
    }

    #[test]
    fn index_is_recovered() {
        for index in [0, 7, (1 << INDEX_BITS) - 1, 1 << INDEX_BITS, HAS_RANK - 1] {
            assert_eq!(entry_index(index), index);
            assert_eq!(entry_index(ranked(index, &EntityKey::integer(-1))), index);
        }
    }
}
