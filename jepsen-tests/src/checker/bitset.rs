//! A bitset of the operations that have been linearized.

/// A set of numbers below a fixed bound.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct OperationSet(Box<[u64]>);

impl OperationSet {
    /// The empty set of numbers below `bound`.
    pub(super) fn with_capacity(bound: usize) -> Self {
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
    fn remove_undoes_insert() {
        let mut set = OperationSet::with_capacity(130);
        let empty = set.clone();
        for number in [0, 63, 64, 129] {
            set.insert(number);
            assert_ne!(set, empty, "{number}");
            set.remove(number);
            assert_eq!(set, empty, "{number}");
        }
    }
}
