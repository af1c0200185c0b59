//! Abbreviated string keys, which are compared and hashed as integers.

use arrow_array::StringArray;

/// The bytes of a string that a prefix holds.
const PREFIX_BYTES: usize = 7;

/// A string's first bytes, followed by its capped length. Different prefixes sort like their strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(super) struct Prefix(u64);

impl Prefix {
    pub(super) fn of(text: &str) -> Self {
        Self::new(text.as_bytes(), text.len())
    }

    /// The prefix of each row. That of a null is arbitrary.
    pub(super) fn of_each(strings: &StringArray) -> impl Iterator<Item = Self> {
        let bytes = strings.value_data();
        let bounds = strings.value_offsets().windows(2);
        bounds.map(move |it| Self::new(&bytes[it[0] as usize..], (it[1] - it[0]) as usize))
    }

    /// Whether only one string has this prefix.
    pub(super) const fn is_complete(self) -> bool {
        self.0 & 0xff <= PREFIX_BYTES as u64
    }

    /// The prefix of the first `length` bytes.
    #[inline]
    fn new(bytes: &[u8], length: usize) -> Self {
        let word = bytes.first_chunk().copied().unwrap_or_else(|| {
            let mut padded = [0_u8; 8];
            padded[..bytes.len()].copy_from_slice(bytes);
            padded
        });
        let unused = u64::MAX >> (8 * length.min(PREFIX_BYTES));
        Self((u64::from_be_bytes(word) & !unused) | length.min(PREFIX_BYTES + 1) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_sort_like_strings_unless_they_are_equal_and_incomplete() {
        let texts = [
            "",
            "\0",
            "a",
            "a\0",
            "abcdefg",
            "abcdefg\0",
            "abcdefgz",
            "abcdefgab",
            "é",
            "b",
        ];
        let prefixes: Vec<Prefix> = Prefix::of_each(&StringArray::from(texts.to_vec())).collect();
        for (text, prefix) in texts.into_iter().zip(prefixes) {
            assert_eq!(prefix.is_complete(), text.len() < 8);
            for other in texts {
                let order = prefix.cmp(&Prefix::of(other));
                assert!(order == text.cmp(other) || (order.is_eq() && !prefix.is_complete()));
            }
        }
    }
}
