//! The hash that samples training examples and logged predictions.
//!
//! Invariant: it is part of the stored format, because a training set must be rebuilt with the same examples.

use crate::entity::{EntityKey, KeyPart};

/// A stable hash of an example's identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ExampleHash(u64);

impl ExampleHash {
    /// The hash of an entity key.
    pub fn of_entity(entity: &EntityKey) -> Self {
        entity.0.iter().fold(Self::default(), |hash, part| match part {
            KeyPart::Int64(number) => hash.with(number.cast_unsigned()),
            KeyPart::String(text) => hash.with_text(text),
        })
    }

    /// Adds a number, with one SplitMix64 step.
    #[must_use]
    pub const fn with(self, number: u64) -> Self {
        let mut bits = (self.0 ^ number).wrapping_add(0x9e37_79b9_7f4a_7c15);
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        Self(bits ^ (bits >> 31))
    }

    /// Adds a string.
    #[must_use]
    pub fn with_text(self, text: &str) -> Self {
        let word = |bytes: &[u8]| {
            bytes
                .iter()
                .fold(0_u64, |word, byte| (word << 8) | u64::from(*byte))
        };
        let words = text.as_bytes().chunks(8).map(word);
        words.fold(self.with(text.len() as u64), Self::with)
    }

    /// The hash as a uniformly distributed number.
    pub const fn get(self) -> u64 {
        self.0
    }
}
