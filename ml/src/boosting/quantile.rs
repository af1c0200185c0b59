//! Distributed quantiles, exact to `f32` precision, found by radix selection from the most significant digit.
//!
//! Invariant: each digit depends only on integer sums of weights.

use super::message::{Rank, WorkerResponse, check_size};
use super::partition::from_sort_key;
use crate::error::Result;

/// Number of 8-bit digits in a value.
const DIGITS: u32 = 4;

/// The state of a per-leaf quantile search.
#[derive(Debug, Clone)]
pub(super) struct Quantiles {
    quantile: f64,
    leaves: Vec<Leaf>,
}

#[derive(Debug, Clone)]
struct Leaf {
    rank: Rank,
    /// The weight below the quantile that is not yet accounted for. Set once the total is known.
    below: Option<i128>,
}

impl Quantiles {
    /// Starts a search for the quantile in each of `leaves`.
    pub(super) fn new(quantile: f64, leaves: Vec<u32>) -> Quantiles {
        let leaf = |node| Leaf {
            rank: Rank {
                node,
                known: 0,
                digits: 0,
            },
            below: None,
        };
        Quantiles {
            quantile,
            leaves: leaves.into_iter().map(leaf).collect(),
        }
    }

    /// The digit counts to request next.
    pub(super) fn ranks(&self) -> Vec<Rank> {
        self.leaves.iter().map(|leaf| leaf.rank).collect()
    }

    /// Applies the counts of the next digit.
    pub(super) fn advance(&mut self, response: WorkerResponse) -> Result<()> {
        let counts = match response {
            WorkerResponse::Digits(counts) => counts,
            other => return Err(other.unexpected("digits")),
        };
        check_size("digits", self.leaves.len(), counts.len())?;
        for (leaf, counts) in self.leaves.iter_mut().zip(counts) {
            let total: i128 = counts.iter().sum();
            if total == 0 {
                // An empty leaf has quantile 0.
                leaf.rank.digits = 1 << (8 * leaf.rank.known + 7);
                leaf.rank.known += 1;
                continue;
            }
            let first = ((total as f64 * self.quantile) as i128).min(total - 1);
            let mut below = leaf.below.unwrap_or(first);
            let mut digit = 0;
            while digit + 1 < counts.len() && below >= counts[digit] {
                below -= counts[digit];
                digit += 1;
            }
            leaf.below = Some(below);
            leaf.rank.digits = leaf.rank.digits << 8 | digit as u32;
            leaf.rank.known += 1;
        }
        Ok(())
    }

    /// The quantiles, when all digits are known.
    pub(super) fn values(&self) -> Option<Vec<f64>> {
        let known = self.leaves.iter().all(|leaf| leaf.rank.known == DIGITS);
        known.then(|| {
            self.leaves
                .iter()
                .map(|leaf| from_sort_key(leaf.rank.digits))
                .collect()
        })
    }
}
