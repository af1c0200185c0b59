//! A bitset of the operations that have been linearized.

/// A set of numbers below a fixed bound.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Placed(Box<[u64]>);

impl Placed {
    /// The empty set of numbers below `bound`.
    pub(super) fn none_of(bound: usize) -> Self {
        Self(vec![0; bound.div_ceil(64)].into_boxed_slice())
    }

    /// Adds a number.
    pub(super) fn insert(&mut self, number: usize) {
        self.0[number / 64] |= 1 << (number % 64);
    }

    /// Removes a number.
    pub(super) fn remove(&mut self, number: usize) {
        self.0[number / 64] &= !(1 << (number % 64));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_put_in_and_taken_out_again_leaves_no_trace() {
        let mut placed = Placed::none_of(130);
        let empty = placed.clone();
        for number in [0, 63, 64, 129] {
            placed.insert(number);
            assert_ne!(placed, empty, "{number}");
            placed.remove(number);
            assert_eq!(placed, empty, "{number}");
        }
    }
}
