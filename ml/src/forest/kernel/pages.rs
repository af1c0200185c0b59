//! Page kernel for small batches on CPUs with byte permutes. It evaluates all nodes of a page at once.
//!
//! A page stores its nodes in left-to-right order, with the leaves implicitly between them. The last node on a row's path
//! therefore identifies the leaf: the one before it, or the one after it if the row goes right. Small trees share a page. A large
//! tree has its upper part on one page and its lower subtrees on small pages, of which a row visits one.

use std::collections::BinaryHeap;

use super::byte_codes::{ByteCodes, ByteTest};
use super::conditions::Conditions;
use super::leaves::{Leaves, NodeSpan};
use super::number::Number;
use super::simd::page::{Bytes, Page, PageTraversal, Row};
use super::simd::{BytePermute, SimdLevel};
use crate::forest::Forest;
use crate::forest::tree::{Node, Tree};

/// Nodes per page.
const PAGE: usize = 64;

/// Nodes per small page.
const SMALL: usize = 16;

/// Number of trees evaluated before moving to the next row, and the maximum per page.
const TREES: usize = 16;

/// A forest compiled for the page kernel.
#[derive(Debug)]
pub(super) struct PageKernel {
    codes: ByteCodes,
    /// Each has the same number of trees, which is a power of two.
    pages: Vec<Page<PAGE>>,
    trees_per_page: usize,
    /// For each page, the slots of its roots.
    roots: Vec<[u8; TREES]>,
    trees: usize,
    traversal: PageTraversal,
    /// The lower subtrees, if the trees are larger than a page.
    subtrees: Option<Subtrees>,
    simd: SimdLevel,
}

/// The lower parts of trees.
#[derive(Debug, Default)]
struct Subtrees {
    pages: Vec<Page<SMALL>>,
    /// For each tree its first page, and the entry point for each exit of its upper part.
    trees: Vec<(u32, [EntryPoint; PAGE + 1])>,
}

/// An entry point into a small page.
#[derive(Debug, Clone, Copy, Default)]
struct EntryPoint {
    /// The small page, counted from the first one of the tree.
    page: u8,
    slot: u8,
    /// Offset from the exit slot to the leaf index. It may be negative, so the addition wraps.
    leaf: u16,
}

/// A node with children.
#[derive(Debug)]
struct Split {
    /// The index of the first leaf under it.
    first: usize,
    /// The number of leaves under it.
    leaves: usize,
    /// The index of the last leaf of its left subtree. Unique within the tree.
    after: usize,
    /// The number of nodes above it.
    depth: usize,
    /// The positions of its children among the splits.
    children: [Option<usize>; 2],
    test: ByteTest,
}

impl PageKernel {
    /// Returns `None` if the CPU lacks byte permutes, a row needs too many bytes, or a tree is too large.
    pub(super) fn compile(
        forest: &Forest,
        shapes: &[Vec<NodeSpan>],
        conditions: &Conditions,
        simd: SimdLevel,
    ) -> Option<PageKernel> {
        let lookup = simd.lookup()?;
        let splits_max = shapes.iter().map(|shape| shape[0].leaves - 1).max()?;
        let slots_per_tree = splits_max.next_power_of_two().clamp(PAGE / TREES, PAGE);
        let trees_per_page = PAGE / slots_per_tree;
        let mut pages = PageKernel {
            codes: ByteCodes::compile(conditions)?,
            pages: vec![Page::default(); shapes.len().div_ceil(trees_per_page)],
            trees_per_page,
            roots: vec![[0; TREES]; shapes.len().div_ceil(trees_per_page)],
            trees: 0,
            traversal: PageTraversal {
                lookup,
                hops: 1,
                before: Bytes(std::array::from_fn(|slot| (slot % slots_per_tree) as u8)),
            },
            subtrees: (splits_max > PAGE).then(Subtrees::default),
            simd,
        };
        for (tree, shape) in forest.trees.iter().zip(shapes) {
            let splits = splits(tree, shape, |split| {
                pages.codes.byte_test(conditions, &conditions.condition(split))
            })?;
            pages.push(&splits)?;
        }
        Some(pages)
    }

    /// Adds a tree. Returns `None` if it is too large.
    fn push(&mut self, splits: &[Split]) -> Option<()> {
        let tree = self.trees;
        self.trees += 1;
        let base = tree % self.trees_per_page * (PAGE / self.trees_per_page);
        let mut upper = Vec::new();
        let mut frontier = BinaryHeap::new();
        frontier.extend(splits.first().map(|root| (root.leaves, 0)));
        while upper.len() < PAGE
            && let Some((_, split)) = frontier.pop()
        {
            upper.push(split);
            let children = splits[split].children.into_iter().flatten();
            frontier.extend(children.map(|child| (splits[child].leaves, child)));
        }
        let depth = upper.iter().map(|split| splits[*split].depth).max();
        self.traversal.hops = self.traversal.hops.max(depth.unwrap_or(0).div_ceil(16));
        let root = write(
            &mut self.pages[tree / self.trees_per_page],
            base,
            splits,
            &mut upper,
        );
        self.roots[tree / self.trees_per_page][tree % self.trees_per_page] = root;
        match &mut self.subtrees {
            Some(subtrees) => subtrees.push(splits, &upper, frontier.into_sorted_vec()),
            None => Some(()),
        }
    }

    /// Adds the leaves of the rows to their sums, both given row by row. A row has a bin for each list of cuts.
    pub(super) fn add<N: Number>(
        &self,
        leaves: &Leaves<N>,
        bins: &[u16],
        sums: &mut [N],
        registers: &mut Vec<Bytes>,
    ) {
        if self.codes.fits_one_register() {
            self.add_rows::<N, 1>(leaves, self.codes.encode(bins, registers), sums);
        } else {
            self.add_rows::<N, 4>(leaves, self.codes.encode(bins, registers), sums);
        }
    }

    fn add_rows<N: Number, const W: usize>(&self, leaves: &Leaves<N>, rows: &[Row<W>], sums: &mut [N]) {
        let outputs = sums.len() / rows.len();
        self.simd.run(
            #[inline(always)]
            || {
                // A page always writes `TREES` leaves, but only the first ones belong to its trees.
                let mut upper = [0; 2 * TREES];
                let mut lower = [0; TREES];
                for first in (0..self.trees).step_by(TREES) {
                    for (row, sums) in rows.iter().zip(sums.chunks_exact_mut(outputs)) {
                        self.find(first, row, &mut upper);
                        let Some(subtrees) = &self.subtrees else {
                            leaves.add(first, upper[..TREES].iter().map(|leaf| usize::from(*leaf)), sums);
                            continue;
                        };
                        subtrees.find(first, row, &upper, &mut lower, self.traversal.lookup);
                        leaves.add(first, lower.iter().map(|leaf| usize::from(*leaf)), sums);
                    }
                }
            },
        );
    }

    /// Finds where a row leaves the pages of the trees from `first` on.
    #[inline(always)]
    fn find<const W: usize>(&self, first: usize, row: &Row<W>, leaves: &mut [u8; 2 * TREES]) {
        let pages = self.pages[first / self.trees_per_page..].iter();
        let pages = pages.zip(&self.roots[first / self.trees_per_page..]);
        for ((page, roots), at) in pages.zip((0..TREES).step_by(self.trees_per_page)) {
            leaves[at..at + TREES].copy_from_slice(&page.leaves(row, roots, &self.traversal));
        }
    }

    /// Memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        let subtrees = self.subtrees.as_ref();
        let subtrees = subtrees.map_or(0, |subtrees| {
            size_of_val(&*subtrees.pages) + size_of_val(&*subtrees.trees)
        });
        self.codes.bytes() + size_of_val(&*self.pages) + size_of_val(&*self.roots) + subtrees
    }
}

impl Subtrees {
    /// Finds the leaves of the trees from `first` on, given where the row leaves their upper parts.
    #[inline(always)]
    fn find<const W: usize>(
        &self,
        first: usize,
        row: &Row<W>,
        upper: &[u8],
        leaves: &mut [u16; TREES],
        lookup: BytePermute,
    ) {
        for (((page, starts), exit), leaf) in self.trees[first..].iter().zip(upper).zip(leaves) {
            let start = starts[*exit as usize];
            let page = &self.pages[*page as usize + start.page as usize];
            *leaf = u16::from(page.exit(row, start.slot, lookup)).wrapping_add(start.leaf);
        }
    }

    /// Adds a tree's lower subtrees. `frontier` holds their (leaf count, root split) pairs, the largest last.
    fn push(&mut self, splits: &[Split], upper: &[usize], frontier: Vec<(usize, usize)>) -> Option<()> {
        let before = self.pages.len();
        // Leaves directly below the upper part go through an empty slot, which has a single exit.
        let mut used = vec![1];
        self.pages.push(Page::default());
        let mut starts = [EntryPoint::default(); PAGE + 1];
        for (start, split) in starts[1..].iter_mut().zip(upper) {
            start.leaf = (splits[*split].after + 1) as u16;
        }
        for (_, root) in frontier.into_iter().rev() {
            let mut part = vec![root];
            let mut next = 0;
            while next < part.len() {
                part.extend(splits[part[next]].children.into_iter().flatten());
                next += 1;
            }
            if part.len() > SMALL {
                return None;
            }
            let page = match used.iter().position(|used| used + part.len() <= SMALL) {
                Some(page) => page,
                None => {
                    used.push(0);
                    self.pages.push(Page::default());
                    used.len() - 1
                }
            };
            let base = used[page];
            used[page] += part.len();
            let exit = upper.partition_point(|split| splits[*split].after < splits[root].after);
            starts[exit] = EntryPoint {
                page: u8::try_from(page).ok()?,
                slot: write(&mut self.pages[before + page], base, splits, &mut part),
                leaf: (splits[root].first as u16).wrapping_sub(base as u16),
            };
        }
        self.trees.push((u32::try_from(before).ok()?, starts));
        Some(())
    }
}

/// Sorts `part` and writes it to a page from slot `base`. Returns the slot of its root, or `base` if it is empty.
fn write<const N: usize>(page: &mut Page<N>, base: usize, splits: &[Split], part: &mut [usize]) -> u8 {
    let root = part.first().copied();
    part.sort_unstable_by_key(|split| splits[*split].after);
    let slot = |split: usize| {
        let found = part.binary_search_by_key(&splits[split].after, |other| splits[*other].after);
        found.ok().map(|slot| (base + slot) as u8)
    };
    for (at, split) in (base..).zip(&*part) {
        let split = &splits[*split];
        (page.byte_index[at], page.threshold[at]) = (split.test.code, split.test.last);
        let [left, right] = split
            .children
            .map(|child| child.and_then(slot).unwrap_or(at as u8));
        (page.left[at], page.right[at]) = (left, right);
    }
    root.and_then(slot).unwrap_or(base as u8)
}

/// The splits of a tree, parents before their children.
fn splits(
    tree: &Tree,
    shape: &[NodeSpan],
    byte_test: impl Fn(&crate::forest::tree::Split) -> Option<ByteTest>,
) -> Option<Vec<Split>> {
    let mut count = 0;
    let mut splits: Vec<Split> = Vec::new();
    let mut split_indices = Vec::new();
    for span in shape {
        split_indices.push((span.leaves > 1).then_some(count));
        count += usize::from(span.leaves > 1);
    }
    for span in shape {
        let Node::Split(split) = &tree.nodes[span.position] else {
            continue;
        };
        let left = splits.len() * 2 + 1;
        splits.push(Split {
            first: span.first,
            leaves: span.leaves,
            after: span.first + shape[left].leaves - 1,
            depth: 0,
            children: [split_indices[left], split_indices[left + 1]],
            test: byte_test(split)?,
        });
    }
    for split in 0..splits.len() {
        for child in splits[split].children.into_iter().flatten() {
            splits[child].depth = splits[split].depth + 1;
        }
    }
    Some(splits)
}
