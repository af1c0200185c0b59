//! Bitsets of small integer categories.

/// The largest category in a set. Bounds the memory that a model file can allocate.
pub const CATEGORY_MAX: u32 = (1 << 24) - 1;

/// A set of categories.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Categories {
    /// Bit `c % 64` of word `c / 64` is set if category `c` is in the set.
    words: Box<[u64]>,
}

impl Categories {
    /// Builds a set. Categories above [`CATEGORY_MAX`] are dropped, because no input can match them.
    pub fn of(categories: impl IntoIterator<Item = u32>) -> Categories {
        let mut words = Vec::new();
        for category in categories
            .into_iter()
            .filter(|category| *category <= CATEGORY_MAX)
        {
            let word = category as usize / 64;
            if words.len() <= word {
                words.resize(word + 1, 0);
            }
            words[word] |= 1_u64 << (category % 64);
        }
        Categories {
            words: words.into_boxed_slice(),
        }
    }

    /// Whether the truncated value is in the set. Negative values and NaN are not.
    pub fn contains(&self, value: f64) -> bool {
        // The libraries truncate, so a value between -1 and 0 is category 0.
        if !(value > -1.0 && value <= f64::from(CATEGORY_MAX)) {
            return false;
        }
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
        let category = value as u32;
        let word = self.words.get(category as usize / 64);
        word.is_some_and(|word| word >> (category % 64) & 1 == 1)
    }

    /// Adds the categories of another set.
    pub(super) fn union_with(&mut self, other: &Categories) {
        if self.words.len() < other.words.len() {
            let shorter = std::mem::take(&mut self.words);
            let longer = other.words.clone();
            self.words = longer;
            self.union_with(&Categories { words: shorter });
            return;
        }
        for (word, other) in self.words.iter_mut().zip(other.words.iter()) {
            *word |= other;
        }
    }

    /// The categories in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u32> {
        let words = self.words.iter().enumerate().filter(|(_, word)| **word != 0);
        words.flat_map(|(index, word)| {
            let bits = (0..64).filter(move |bit| word >> bit & 1 == 1);
            bits.map(move |bit| index as u32 * 64 + bit)
        })
    }
}
