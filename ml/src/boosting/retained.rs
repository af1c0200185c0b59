//! The histograms that a shard keeps of its large leaves, so that a split accumulates only the child with fewer rows.
//!
//! The coordinator knows no row counts, and requests the child with the smaller Hessian. With rare labels, that is often the child
//! with most of the rows, because confident predictions have tiny Hessians.
//!
//! Invariant: sums are integers, so a histogram is the same whether it was accumulated or subtracted.

use std::collections::BTreeMap;

use super::histogram::Histogram;

/// With fewer rows, accumulating a histogram is about as fast as copying and subtracting it.
const ROWS_MIN: u64 = 2_048;
/// The maximum size of a shard's retained histograms.
const BYTES_MAX: usize = 16 << 20;

/// Histograms by node.
#[derive(Debug, Default)]
pub(super) struct Retained(BTreeMap<u32, Histogram>);

impl Retained {
    /// Keeps a copy if the node is large. When full, drops the node with the fewest rows.
    pub(super) fn keep(&mut self, node: u32, histogram: &Histogram) {
        if histogram.rows < ROWS_MIN {
            return;
        }
        self.0.insert(node, histogram.clone());
        if self.0.len() * size_of_val(histogram.bins.as_slice()) > BYTES_MAX {
            let sizes = self.0.iter().map(|(node, histogram)| (histogram.rows, *node));
            if let Some((_, smallest)) = sizes.min() {
                self.0.remove(&smallest);
            }
        }
    }

    /// Removes a node's histogram.
    pub(super) fn take(&mut self, node: u32) -> Option<Histogram> {
        self.0.remove(&node)
    }
}
