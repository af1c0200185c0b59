//! Distributes the rows of a class of slots over lanes. Pure.

use super::lane::Lane;

/// The slots whose lowest `bits` bits equal `value`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SlotClass {
    value: usize,
    bits: u32,
}

impl SlotClass {
    pub(super) const ALL: Self = Self { value: 0, bits: 0 };

    /// Whether an entity can be in both classes.
    pub fn overlaps(self, other: Self) -> bool {
        (self.value ^ other.value).trailing_zeros() >= self.bits.min(other.bits)
    }

    /// Its position among the classes of the same size.
    pub(super) const fn index(self) -> usize {
        self.value
    }

    /// One of `count` equal parts of this class. `count` is a power of two.
    pub(super) const fn part(self, index: usize, count: usize) -> Self {
        Self {
            value: self.value | index << self.bits,
            bits: self.bits + count.ilog2(),
        }
    }
}

/// One lane for each part of a class.
#[derive(Debug)]
pub(super) struct Lanes<T> {
    class: SlotClass,
    lanes: Vec<Lane<T>>,
}

impl<T: Clone + PartialEq> Lanes<T> {
    /// `count` is a power of two.
    pub(super) fn new(class: SlotClass, count: usize, names: &[String]) -> Self {
        let lanes = (0..count).map(|_| Lane::new(names)).collect();
        Self { class, lanes }
    }

    /// Appends rows of the class to their lanes, and returns the lanes that are full.
    pub(super) fn add(&mut self, rows: Lane<T>) -> Vec<(SlotClass, Lane<T>)> {
        let class = self.class;
        let count = self.lanes.len();
        let mut full = Vec::new();
        let (mut source, shares) = rows.divide(count, |slot| (usize::from(slot) >> class.bits) & (count - 1));
        self.lanes[0].take_malformed(&mut source);
        for (index, (lane, share)) in self.lanes.iter_mut().zip(shares).enumerate() {
            if !lane.is_empty() && !lane.has_capacity(share.rows()) {
                full.push((class.part(index, count), lane.take()));
            }
            lane.append(&mut source, share);
            if !lane.has_capacity(0) {
                full.push((class.part(index, count), lane.take()));
            }
        }
        full
    }

    /// The lanes that are not empty.
    pub(super) fn finish(self) -> impl Iterator<Item = (SlotClass, Lane<T>)> {
        let class = self.class;
        let count = self.lanes.len();
        let lanes = self.lanes.into_iter().enumerate();
        lanes
            .filter(|(_, lane)| !lane.is_empty())
            .map(move |(index, lane)| (class.part(index, count), lane))
    }

    pub(super) fn bytes(&self) -> usize {
        self.lanes.iter().map(Lane::bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_class_overlaps_only_its_parts_and_what_contains_it() {
        let [one, other] = [1, 3].map(|index| SlotClass::ALL.part(index, 4));
        assert!(one.overlaps(one) && one.overlaps(SlotClass::ALL) && !one.overlaps(other));
        assert!(one.overlaps(one.part(5, 8)) && one.part(1, 2).overlaps(one.part(5, 8)));
        assert!(!one.part(0, 2).overlaps(one.part(5, 8)) && !other.overlaps(one.part(5, 8)));
    }
}
