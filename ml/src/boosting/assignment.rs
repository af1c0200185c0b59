//! A shard's rows, grouped by their node in the current tree.

use std::ops::Range;

use super::binned::BinSelection;
use super::histogram::Scale;
use super::message::{NodeSplit, check_size};
use super::partition::Rows;
use super::retained::Retained;
use crate::error::Result;
use crate::forest::kernel::simd::SimdLevel;
use crate::forest::kernel::simd::partition::{Cursor, Sides};

/// The assignment of rows to the nodes of the current tree.
#[derive(Debug, Default)]
pub(super) struct NodeAssignment {
    pub(super) output: usize,
    pub(super) scales: Vec<Scale>,
    /// The sampled rows, grouped by node and ascending within each node.
    pub(super) rows: Vec<u32>,
    /// Rows that are held out or not sampled.
    pub(super) out_of_bag: Vec<u32>,
    /// Each node's range in `rows`.
    pub(super) nodes: Vec<Range<usize>>,
    scratch: Vec<u32>,
    pub(super) retained: Retained,
}

impl NodeAssignment {
    /// Assigns all training rows to the root.
    pub(super) fn sample_all(&mut self, rows: &Rows) {
        if !rows.all_training() {
            self.sample(rows, |_| true);
            return;
        }
        self.rows.clear();
        self.rows.extend(0..rows.count() as u32);
        self.out_of_bag.clear();
        self.nodes.clear();
        self.nodes.push(0..self.rows.len());
    }

    /// Assigns the sampled rows to the root.
    pub(super) fn sample(&mut self, rows: &Rows, is_sampled: impl Fn(usize) -> bool) {
        self.rows.clear();
        self.out_of_bag.clear();
        for row in 0..rows.count() {
            let sampled = rows.is_training(row) && is_sampled(row);
            let list = if sampled { &mut self.rows } else { &mut self.out_of_bag };
            list.push(row as u32);
        }
        self.nodes.clear();
        self.nodes.push(0..self.rows.len());
    }

    /// Partitions a node's rows between its children, preserving their order.
    pub(super) fn split(&mut self, rows: &Rows, split: &NodeSplit, buffer: &mut Vec<u8>) -> Result<()> {
        let node_count = self.nodes.len();
        check_size("nodes", node_count.max(split.node as usize + 1), node_count)?;
        check_size("nodes", split.children as usize, node_count)?;
        let node = self.nodes[split.node as usize].clone();
        let left = split.question.left.bits();
        let node_rows = &mut self.rows[node.clone()];
        self.scratch.resize(self.scratch.len().max(node_rows.len()), 0);
        let column = BinSelection::Column(split.question.column as usize);
        let simd = SimdLevel::detect();
        let mut cursor = Cursor::default();
        while let [begin, .., last] | [begin @ last] = node_rows[cursor.read..] {
            let chunk = rows.bins().chunk(column, (begin, last), buffer)?;
            let end = cursor.read + node_rows[cursor.read..].partition_point(|row| *row < chunk.end);
            let sides = Sides {
                bins: chunk.bins,
                first: chunk.first,
                left,
            };
            simd.partition(&mut node_rows[..end], &mut self.scratch, sides, &mut cursor);
        }
        let left = cursor.left;
        node_rows[left..].copy_from_slice(&self.scratch[..cursor.read - left]);
        self.nodes.push(node.start..node.start + left);
        self.nodes.push(node.start + left..node.end);
        Ok(())
    }
}
