//! The distinct conditions of a forest, in terms of bins.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::cuts::{CUTS_MAX, Cuts};
use crate::forest::categories::{CATEGORY_MAX, Categories};
use crate::forest::tree::{Node, Rule, Split};
use crate::forest::{Forest, Precision};

/// Maximum total size of the nodes' category sets, in words.
const SET_WORDS_MAX: usize = 1 << 22;

/// A split condition, which selects the rows that go right.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Condition {
    /// The index of the cut list that defines the bins.
    pub cuts: usize,
    /// The bins that go right.
    pub right: Right,
}

/// The bins that go right.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Right {
    /// Bins above this one. The flag says whether missing values go right.
    Above(Reverse<u16>, bool),
    /// Bins whose bits are set. The bits after the last bin are set too.
    Among(Box<[u64]>),
}

/// The cuts and the conditions of a forest.
#[derive(Debug)]
pub(super) struct Conditions {
    /// The lists of cuts.
    pub cuts: Vec<Cuts>,
    /// Sorted by cut list, then by descending bin. Set conditions have their own lists, which come last.
    pub all: Vec<Condition>,
    lists: Vec<List>,
}

/// Identifies a cut list: whether its conditions are sets, the column, and whether zero counts as missing.
type Key = (bool, u32, bool);

/// The key and last cut of a list.
#[derive(Debug)]
struct List {
    key: Key,
    last: f64,
}

impl Right {
    /// Whether a bin goes right, given the bin of missing values.
    pub(super) fn contains(&self, bin: u16, missing: u16) -> bool {
        match self {
            Right::Above(_, missing_right) if bin == missing => *missing_right,
            Right::Above(last, _) => bin > last.0,
            Right::Among(bits) => bits[bin as usize / 64] >> (bin % 64) & 1 == 1,
        }
    }
}

impl Conditions {
    /// Returns `None` if there are no conditions, too many cuts, or the sets are too large.
    pub(super) fn compile(forest: &Forest) -> Option<Conditions> {
        let mut thresholds: BTreeMap<Key, Vec<f64>> = BTreeMap::new();
        let mut sets: BTreeMap<Key, Categories> = BTreeMap::new();
        for split in splits(forest) {
            match &split.rule {
                Rule::Below(threshold) => thresholds.entry(key(split)).or_default().push(*threshold),
                Rule::Among(categories) => sets.entry(key(split)).or_default().union_with(categories),
            }
        }
        for (key, categories) in sets {
            // Adjacent categories share a cut, so taking this many is enough to detect an overflow.
            let cuts = categories.iter().flat_map(category_bounds).take(2 * CUTS_MAX + 2);
            thresholds.insert(key, cuts.collect());
        }
        let round = forest.precision != Precision::Double;
        let mut conditions = Conditions {
            cuts: Vec::new(),
            all: Vec::new(),
            lists: Vec::new(),
        };
        for (key, mut cuts) in thresholds {
            cuts.sort_unstable_by(f64::total_cmp);
            cuts.dedup();
            let (is_set, column, zero_is_missing) = key;
            if is_set && cuts.len() > CUTS_MAX {
                return None;
            }
            if cuts.is_empty() {
                // Only empty sets use this column, and they only test for missing values.
                cuts.push(0.0);
            }
            for cuts in cuts.chunks(CUTS_MAX) {
                conditions.lists.push(List {
                    key,
                    last: cuts[cuts.len() - 1],
                });
                conditions
                    .cuts
                    .push(Cuts::new(column as usize, round, zero_is_missing, cuts.to_vec()));
            }
        }
        let words = splits(forest).map(|split| conditions.set_words(split));
        if words.sum::<usize>() > SET_WORDS_MAX {
            return None;
        }
        let mut all: Vec<Condition> = splits(forest).map(|split| conditions.condition(split)).collect();
        all.sort_unstable();
        all.dedup();
        conditions.all = all;
        (!conditions.all.is_empty()).then_some(conditions)
    }

    /// The condition of a split.
    pub(super) fn condition(&self, split: &Split) -> Condition {
        let key = key(split);
        match &split.rule {
            Rule::Below(threshold) => {
                let before = |list: &List| (list.key, list.last) < (key, *threshold);
                let cuts = self.lists.partition_point(before);
                // A value is below the threshold exactly if its bin is at most this one.
                let bin = self.cuts[cuts].below(*threshold);
                Condition {
                    cuts,
                    right: Right::Above(Reverse(bin), !split.missing_left),
                }
            }
            Rule::Among(categories) => {
                let cuts = self.lists.partition_point(|list| list.key < key);
                Condition {
                    cuts,
                    right: Right::Among(self.right_bins(cuts, categories, split.missing_left)),
                }
            }
        }
    }

    /// The size of a split's set, in words.
    fn set_words(&self, split: &Split) -> usize {
        let key = key(split);
        match &split.rule {
            Rule::Below(_) => 0,
            Rule::Among(_) => {
                let cuts = self.lists.partition_point(|list| list.key < key);
                self.cuts[cuts].missing() as usize / 64 + 1
            }
        }
    }

    fn right_bins(&self, cuts: usize, categories: &Categories, missing_left: bool) -> Box<[u64]> {
        let cuts = &self.cuts[cuts];
        let missing = cuts.missing();
        let mut bits = vec![u64::MAX; missing as usize / 64 + 1];
        let mut clear = |bin: u16| bits[bin as usize / 64] &= !(1 << (bin % 64));
        for category in categories.iter() {
            // No cut falls inside a category, so each category is a single bin.
            clear(cuts.below(category_bounds(category)[0]) + 1);
        }
        if missing_left {
            clear(missing);
        }
        bits.into_boxed_slice()
    }
}

/// The splits of a forest.
fn splits(forest: &Forest) -> impl Iterator<Item = &Split> {
    let nodes = forest.trees.iter().flat_map(|tree| &tree.nodes);
    nodes.filter_map(|node| match node {
        Node::Split(split) => Some(split),
        Node::Leaf(_) => None,
    })
}

fn key(split: &Split) -> Key {
    let is_set = matches!(split.rule, Rule::Among(_));
    (is_set, split.column, split.zero_is_missing)
}

/// The half-open range of values that map to this category.
fn category_bounds(category: u32) -> [f64; 2] {
    let start = if category == 0 { (-1.0_f64).next_up() } else { f64::from(category) };
    let next = if category == CATEGORY_MAX {
        f64::from(category).next_up()
    } else {
        f64::from(category + 1)
    };
    [start, next]
}
