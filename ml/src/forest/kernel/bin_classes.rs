//! Merges the bins that no set condition distinguishes.
//!
//! A column can have thousands of categories, but training pools them, so their sets are unions of few classes.

use super::conditions::{Condition, Right};

/// Rewrites the set conditions of one cut list in terms of classes, and returns the class of each bin up to `missing`. Classes are
/// numbered from zero without gaps.
pub(super) fn merge(conditions: &mut [Condition], missing: u16) -> Vec<u16> {
    let mut class_of = vec![0_u16; usize::from(missing) + 1];
    // The first bin of each class.
    let mut members = vec![0];
    let mut halves: Vec<[Option<u16>; 2]> = Vec::new();
    for condition in &*conditions {
        halves.clear();
        halves.resize(members.len(), [None; 2]);
        members.clear();
        for (bin, class) in (0..=missing).zip(&mut class_of) {
            let side = usize::from(condition.right.contains(bin, missing));
            *class = *halves[usize::from(*class)][side].get_or_insert_with(|| {
                members.push(bin);
                (members.len() - 1) as u16
            });
        }
    }
    for condition in conditions {
        let mut bits = vec![u64::MAX; members.len().div_ceil(64)];
        for (class, bin) in members.iter().enumerate() {
            bits[class / 64] ^= u64::from(!condition.right.contains(*bin, missing)) << (class % 64);
        }
        condition.right = Right::Among(bits.into_boxed_slice());
    }
    class_of
}

#[cfg(test)]
mod tests {
    use super::*;

    fn left(bins: u64) -> Condition {
        Condition {
            cuts: 0,
            right: Right::Among(Box::new([!bins])),
        }
    }

    #[test]
    fn bins_on_the_same_sides_share_a_class() {
        let mut conditions = [left(0b01_0110), left(0b10_0100)];
        assert_eq!(merge(&mut conditions, 5), [0, 1, 2, 0, 1, 3]);
        assert_eq!(conditions, [left(0b0110), left(0b1100)]);
    }
}
