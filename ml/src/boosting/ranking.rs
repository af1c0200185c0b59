//! LambdaRank (Burges, 2010) as implemented by LightGBM. Each pair of rows in a query contributes a gradient, weighted by its
//! effect on the ranking.
//!
//! Invariant: a query's gradients depend only on its own rows, so they are the same in any shard that holds its partition.

use std::ops::Range;

use super::message::{Extent, fixed};
use super::objective::exp;
use crate::error::{Error, Result};

/// Maximum rows per query.
const QUERY_ROWS_MAX: usize = 10_000;
/// The NDCG cutoff. A pair counts only if one of its rows ranks within it.
const FIRST: usize = 30;
/// Limits the weight of pairs with nearly equal scores.
const NEAR: f64 = 0.01;

/// Rows grouped by query.
#[derive(Debug, Default)]
pub(super) struct Queries {
    /// The rows of the first query, then those of the second, and so on.
    rows: Vec<u32>,
    queries: Vec<Query>,
    /// The discount of each rank.
    discounts: Vec<f64>,
}

#[derive(Debug)]
struct Query {
    rows: Range<usize>,
    is_held_out: bool,
    /// The ideal DCG, truncated at `FIRST`.
    best: f64,
}

/// Scratch space for ranking one query.
#[derive(Debug, Default)]
struct Order {
    /// The rows by descending score.
    rows: Vec<u32>,
    /// Gradient and curvature of each row, in the order of `rows`.
    pushed: Vec<(f64, f64)>,
}

impl Queries {
    /// Adds the queries of a partition that starts at row `first`. Rows with the same ID form a query. Held-out rows are only
    /// compared with each other.
    pub(super) fn add(
        &mut self,
        first: usize,
        numbers: &[u32],
        labels: &[f64],
        held_out: &[bool],
    ) -> Result<()> {
        let of = |row: u32| (held_out.get(row as usize) == Some(&true), numbers[row as usize]);
        let mut order: Vec<u32> = (0..numbers.len() as u32).collect();
        order.sort_by_key(|row| of(*row));
        for rows in order.chunk_by(|one, other| of(*one) == of(*other)) {
            if rows.len() > QUERY_ROWS_MAX {
                return Err(Error::Limit {
                    what: "rows per query".to_owned(),
                    actual: rows.len() as u64,
                    limit: QUERY_ROWS_MAX as u64,
                });
            }
            for place in self.discounts.len()..rows.len() {
                self.discounts.push(1.0 / libm::log2(place as f64 + 2.0));
            }
            let mut gains: Vec<f64> = rows.iter().map(|row| gain(labels[*row as usize])).collect();
            gains.sort_by(|one, other| other.total_cmp(one));
            let best = gains.iter().zip(&self.discounts).take(FIRST);
            let start = self.rows.len();
            self.rows.extend(rows.iter().map(|row| first as u32 + row));
            self.queries.push(Query {
                rows: start..self.rows.len(),
                is_held_out: of(rows[0]).0,
                best: best.map(|(gain, discount)| gain * discount).sum(),
            });
        }
        Ok(())
    }

    /// Computes the gradient and curvature of every row, and returns their maxima and the loss. The loss of a query is 1 - NDCG.
    pub(super) fn push(
        &self,
        (labels, scores): (&[f64], &[f64]),
        weight: impl Fn(usize) -> f64,
        pushed: &mut Vec<(f64, f64)>,
    ) -> Extent {
        pushed.clear();
        pushed.resize(labels.len(), (0.0, 0.0));
        let (mut extent, mut order) = (Extent::default(), Order::default());
        for query in &self.queries {
            order.rows.clear();
            order.rows.extend_from_slice(&self.rows[query.rows.clone()]);
            order
                .rows
                .sort_by(|one, other| scores[*other as usize].total_cmp(&scores[*one as usize]));
            let loss = 1.0 - self.worth(&order.rows, labels, query.best);
            if query.is_held_out {
                extent.loss += fixed(loss);
                extent.weight += fixed(1.0);
                continue;
            }
            extent.learnt_loss += fixed(loss);
            extent.learnt_weight += fixed(1.0);
            if query.best == 0.0 {
                continue;
            }
            self.compare(&mut order, (labels, scores), query.best);
            for (row, (gradient, curvature)) in order.rows.iter().zip(&order.pushed) {
                let weight = weight(*row as usize);
                let (gradient, curvature) = (gradient * weight, curvature * weight);
                extent.gradient_max = extent.gradient_max.max(gradient.abs());
                extent.curvature_max = extent.curvature_max.max(curvature);
                pushed[*row as usize] = (gradient, curvature);
            }
        }
        extent
    }

    /// The NDCG of a ranking. It is 1 if the ideal DCG is 0.
    fn worth(&self, order: &[u32], labels: &[f64], best: f64) -> f64 {
        if best == 0.0 {
            return 1.0;
        }
        let gains = order.iter().map(|row| gain(labels[*row as usize]));
        let worth = gains.zip(&self.discounts).take(FIRST);
        worth.map(|(gain, discount)| gain * discount).sum::<f64>() / best
    }

    /// Accumulates the pairwise gradients of one query.
    fn compare(&self, order: &mut Order, (labels, scores): (&[f64], &[f64]), best: f64) {
        let Order { rows, pushed } = order;
        pushed.clear();
        pushed.resize(rows.len(), (0.0, 0.0));
        let score = |place: usize| scores[rows[place] as usize];
        let label = |place: usize| labels[rows[place] as usize];
        let differ = score(0) != score(rows.len() - 1);
        let mut sum = 0.0;
        for one in 0..rows.len().min(FIRST) {
            for other in one + 1..rows.len() {
                if label(one) == label(other) {
                    continue;
                }
                let (high, low) = if label(one) > label(other) {
                    (one, other)
                } else {
                    (other, one)
                };
                let ahead = score(high) - score(low);
                let gained = gain(label(high)) - gain(label(low));
                let mut worth = gained * (self.discounts[one] - self.discounts[other]) / best;
                if differ {
                    worth /= NEAR + ahead.abs();
                }
                let share = 1.0 / (1.0 + exp(ahead));
                let (gradient, curvature) = (share * worth, share * (1.0 - share) * worth);
                pushed[high].0 -= gradient;
                pushed[low].0 += gradient;
                pushed[high].1 += curvature;
                pushed[low].1 += curvature;
                sum += 2.0 * gradient;
            }
        }
        if sum > 0.0 {
            let factor = libm::log2(1.0 + sum) / sum;
            for (gradient, curvature) in pushed {
                *gradient *= factor;
                *curvature *= factor;
            }
        }
    }
}

/// The undiscounted DCG gain of a label.
fn gain(label: f64) -> f64 {
    libm::exp2(label) - 1.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_pushed_towards_the_best_order_of_their_own_query() {
        let labels = [0.0, 2.0, 1.0, 0.0, 0.0, 3.0];
        let scores = [3.0, 1.0, 2.0, 0.5, 0.5, 0.0];
        let mut queries = Queries::default();
        queries.add(0, &[7, 7, 7, 7], &labels[..4], &[]).unwrap();
        queries.add(4, &[7, 7], &labels[4..], &[true, true]).unwrap();
        let mut pushed = Vec::new();
        let extent = queries.push((&labels, &scores), |_| 1.0, &mut pushed);
        assert!(pushed[0].0 > 0.0 && pushed[1].0 < 0.0, "{pushed:?}");
        assert_eq!(
            pushed[4..],
            [(0.0, 0.0); 2],
            "held-out rows have no gradient"
        );
        let sum: f64 = pushed.iter().map(|(gradient, _)| gradient).sum();
        assert!(sum.abs() < 1e-12, "gradients sum to zero");
        // scikit-learn's ndcg_score with the gains 2^label - 1.
        let third = |place: f64| 1.0 / libm::log2(place + 2.0);
        let learnt = (third(1.0) + 3.0 * third(2.0)) / (3.0 + third(1.0));
        let close =
            |found: i128, wanted: f64| assert!((found as f64 / fixed(1.0) as f64 - wanted).abs() < 1e-9);
        close(extent.learnt_loss, 1.0 - learnt);
        close(extent.loss, 1.0 - third(1.0));
        assert_eq!((extent.learnt_weight, extent.weight), (fixed(1.0), fixed(1.0)));
    }
}
