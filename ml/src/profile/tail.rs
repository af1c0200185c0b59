//! The long tail of a categorical feature: the training categories that a profile does not list by name.
//!
//! Bloom filters record which of them training saw, and whether only once. The share of rows whose category occurred once
//! estimates the share of unseen categories in new rows without drift (Good 1953). All values in the tail, seen or not, are also
//! counted in hash buckets.
//!
//! Invariants: the hash function is part of the stored format. A category that training saw is never reported as unseen.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::counts::{FeatureCounts, TailCounts};
use super::{FeatureShape, ReferenceProfile};
use crate::error::Result;
use crate::frame::Frame;

/// The number of hash buckets.
pub const BUCKETS: usize = 64;
/// Maximum categories in the filters of one feature. With more, only those with certain hashes are tracked.
pub const TRACKED_MAX: usize = 131_072;
/// Filter capacity per 64-bit word. About 0.5% of the lookups of other keys succeed.
const KEYS_PER_WORD: usize = 4;
/// The bits set for each key.
const BITS_PER_KEY: u32 = 5;
/// The slots of the hash table of named categories, which is at most half full.
const SLOTS: usize = 2_048;
/// The hash bits below this position select the bucket and the slot.
const SAMPLING_SHIFT: u32 = 17;

/// The training categories beyond the named ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tail {
    /// A hash table of the named categories, so that one hash serves all lookups. A slot holds an index plus 1, or 0.
    slots: Vec<u16>,
    /// One in 2 to the power of this many categories is tracked.
    sampling: u32,
    /// The tracked categories with several rows.
    repeated: Filter,
    /// The tracked categories with one row.
    single: Filter,
}

/// What training saw of a category in the tail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Frequency {
    Never,
    Once,
    /// Also for categories that are not tracked.
    Often,
}

impl Tail {
    /// The index of a value among the named `categories`.
    pub(super) fn find(&self, categories: &[String], value: &str, hash: u64) -> Option<usize> {
        for probe in 0..SLOTS {
            let index = usize::from(*self.slots.get(slot(hash, probe))?).checked_sub(1)?;
            if categories.get(index)? == value {
                return Some(index);
            }
        }
        None
    }

    pub(super) fn frequency(&self, hash: u64) -> Frequency {
        if !is_tracked(hash, self.sampling) || self.repeated.contains(hash) {
            Frequency::Often
        } else if self.single.contains(hash) {
            Frequency::Once
        } else {
            Frequency::Never
        }
    }

    /// The number of categories that each tracked one stands for.
    pub(crate) fn scale(&self) -> u64 {
        2_u64.saturating_pow(self.sampling)
    }
}

/// Collects the tails of a profile's truncated features from its reference rows.
#[derive(Debug)]
pub struct TailSurvey {
    columns: Vec<ColumnSurvey>,
}

#[derive(Debug)]
struct ColumnSurvey {
    /// The feature's position.
    position: usize,
    /// Its filters are still empty.
    tail: Tail,
    /// Whether each tracked hash occurred more than once.
    is_repeated: BTreeMap<u64, bool>,
    buckets: Vec<u64>,
}

impl TailSurvey {
    /// An empty survey, or `None` if the profile names all categories.
    pub fn new(profile: &ReferenceProfile) -> Option<TailSurvey> {
        let mut columns = Vec::new();
        for (position, feature) in profile.features.iter().enumerate() {
            if let FeatureShape::Categorical(shape) = &feature.shape
                && shape.cut
            {
                columns.push(ColumnSurvey::new(position, &shape.categories));
            }
        }
        (!columns.is_empty()).then_some(TailSurvey { columns })
    }

    /// Adds reference rows.
    ///
    /// # Errors
    /// If a column is missing or does not hold strings.
    pub fn add(&mut self, profile: &ReferenceProfile, frame: &Frame) -> Result<()> {
        for column in &mut self.columns {
            let feature = &profile.features[column.position];
            let FeatureShape::Categorical(shape) = &feature.shape else {
                continue;
            };
            for (value, rows) in crate::dictionary::counts(frame.texts(&feature.name)?) {
                let hash = hash(value);
                if column.tail.find(&shape.categories, value, hash).is_none() {
                    column.add(hash, rows);
                }
            }
        }
        Ok(())
    }

    /// Stores the tails in the profile, once all rows that it counts have been added.
    pub fn finish(self, profile: &mut ReferenceProfile) {
        for column in self.columns {
            let hashes = |repeated: bool| -> Vec<u64> {
                let matching = column.is_repeated.iter().filter(|(_, it)| **it == repeated);
                matching.map(|(hash, _)| *hash).collect()
            };
            let single = hashes(false);
            let repeated = hashes(true);
            if let FeatureCounts::Categorical(counts) = &mut profile.reference.features[column.position] {
                counts.tail = TailCounts {
                    buckets: column.buckets,
                    singletons: single.len() as u64,
                };
            }
            if let FeatureShape::Categorical(shape) = &mut profile.features[column.position].shape {
                shape.tail = Some(Box::new(Tail {
                    repeated: Filter::of(&repeated),
                    single: Filter::of(&single),
                    ..column.tail
                }));
            }
        }
    }
}

impl ColumnSurvey {
    fn new(position: usize, categories: &[String]) -> ColumnSurvey {
        let mut slots = vec![0; SLOTS];
        for (category, number) in categories.iter().zip(1..=u16::MAX) {
            let hash = hash(category);
            let mut probes = (0..SLOTS).map(|probe| slot(hash, probe));
            if let Some(free) = probes.find(|slot| slots[*slot] == 0) {
                slots[free] = number;
            }
        }
        ColumnSurvey {
            position,
            tail: Tail {
                slots,
                sampling: 0,
                repeated: Filter::default(),
                single: Filter::default(),
            },
            is_repeated: BTreeMap::new(),
            buckets: vec![0; BUCKETS],
        }
    }

    fn add(&mut self, hash: u64, rows: u64) {
        self.buckets[bucket(hash)] += rows;
        if is_tracked(hash, self.tail.sampling) {
            let entry = self.is_repeated.entry(hash);
            entry
                .and_modify(|is_repeated| *is_repeated = true)
                .or_insert(rows > 1);
        }
        while self.is_repeated.len() > TRACKED_MAX {
            self.tail.sampling += 1;
            let sampling = self.tail.sampling;
            self.is_repeated.retain(|hash, _| is_tracked(*hash, sampling));
        }
    }
}

/// A Bloom filter that keeps all bits of a key in one word. It is stored as hexadecimal digits.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
struct Filter(Vec<u64>);

impl Filter {
    fn of(hashes: &[u64]) -> Filter {
        let mut filter = Filter(vec![0; hashes.len().div_ceil(KEYS_PER_WORD)]);
        for hash in hashes {
            let (word, bits) = filter.locate(*hash);
            filter.0[word] |= bits;
        }
        filter
    }

    fn contains(&self, hash: u64) -> bool {
        let (word, bits) = self.locate(hash);
        self.0.get(word).is_some_and(|word| word & bits == bits)
    }

    fn locate(&self, hash: u64) -> (usize, u64) {
        let mixed = mix(hash);
        let bits = (0..BITS_PER_KEY).fold(0_u64, |bits, number| bits | (1 << ((mixed >> (6 * number)) & 63)));
        ((((mixed >> 32) * self.0.len() as u64) >> 32) as usize, bits)
    }
}

impl From<Filter> for String {
    fn from(filter: Filter) -> String {
        let bytes: Vec<u8> = filter.0.into_iter().flat_map(u64::to_le_bytes).collect();
        hex::encode(bytes)
    }
}

impl TryFrom<String> for Filter {
    type Error = String;

    fn try_from(digits: String) -> std::result::Result<Filter, String> {
        let bytes = hex::decode(digits).map_err(|error| format!("invalid category filter: {error}"))?;
        match bytes.as_chunks::<8>() {
            (words, []) => Ok(Filter(words.iter().copied().map(u64::from_le_bytes).collect())),
            _ => Err(format!("invalid category filter of {} bytes", bytes.len())),
        }
    }
}

/// The hash of a category, which is the same on every machine and in every release.
pub(crate) fn hash(value: &str) -> u64 {
    let mut state = mix(value.len() as u64);
    for chunk in value.as_bytes().chunks(8) {
        let word = chunk
            .iter()
            .fold(0_u64, |word, byte| (word << 8) | u64::from(*byte));
        state = mix(state ^ word);
    }
    state
}

/// The bucket of a hash.
pub(crate) const fn bucket(hash: u64) -> usize {
    (hash % BUCKETS as u64) as usize
}

/// The output function of SplitMix64.
pub(crate) const fn mix(number: u64) -> u64 {
    let mut mixed = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

const fn slot(hash: u64, probe: usize) -> usize {
    (((hash / BUCKETS as u64) % SLOTS as u64) as usize + probe) % SLOTS
}

const fn is_tracked(hash: u64, sampling: u32) -> bool {
    (hash >> SAMPLING_SHIFT).trailing_zeros() >= sampling
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_function_is_stable() {
        assert_eq!(hash(""), 0xe220_a839_7b1d_cdaf);
        assert_eq!(hash("merchant-00042"), 0x48c9_e101_f43d_058d);
    }

    #[test]
    fn beyond_the_limit_a_sample_is_tracked_whatever_the_order() {
        let survey = |keys: &mut dyn Iterator<Item = u64>| {
            let mut column = ColumnSurvey::new(0, &[]);
            keys.for_each(|key| column.add(mix(key), 1));
            (column.tail.scale(), column.is_repeated)
        };
        let keys = 0..TRACKED_MAX as u64 + 10;
        let (scale, tracked) = survey(&mut keys.clone());
        assert_eq!(scale, 2);
        assert!(tracked.len().abs_diff(TRACKED_MAX / 2) < 1_000);
        assert_eq!(survey(&mut keys.rev()), (scale, tracked));
    }
}
