//! LambdaRank (Burges, 2010) as implemented by LightGBM. Each pair of rows in a query contributes a gradient, weighted by its
//! effect on the ranking.
//!
//! Invariant: a query's gradients depend only on its own rows, so they are the same in any shard that holds its partition.

use std::ops::Range;

use super::message::{Extent, ratio, to_fixed};
use super::objective::exp;
use crate::error::{Error, Result};

/// Maximum rows per query.
const QUERY_ROWS_MAX: usize = 10_000;
/// The NDCG cutoff. A pair counts only if one of its rows ranks within it.
const TRUNCATION_LEVEL: usize = 30;
/// Limits the weight of pairs with nearly equal scores.
const SCORE_EPSILON: f64 = 0.01;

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
    /// The ideal DCG, truncated at `TRUNCATION_LEVEL`.
    ideal_dcg: f64,
}

/// Scratch space for ranking one query.
#[derive(Debug, Default)]
struct RankedRows {
    /// The rows by descending score.
    rows: Vec<u32>,
    /// Gradient and curvature of each row, in the order of `rows`.
    derivatives: Vec<(f64, f64)>,
}

impl Queries {
    /// Adds the queries of a partition that starts at row `first`. Rows with the same ID form a query. Held-out rows are only
    /// compared with each other.
    pub(super) fn add(
        &mut self,
        first: usize,
        query_ids: &[u32],
        labels: &[f64],
        held_out: &[bool],
    ) -> Result<()> {
        let sort_key = |row: u32| (held_out.get(row as usize) == Some(&true), query_ids[row as usize]);
        let mut order: Vec<u32> = (0..query_ids.len() as u32).collect();
        order.sort_by_key(|row| sort_key(*row));
        for rows in order.chunk_by(|one, other| sort_key(*one) == sort_key(*other)) {
            if rows.len() > QUERY_ROWS_MAX {
                return Err(Error::Limit {
                    what: "rows per query".to_owned(),
                    actual: rows.len() as u64,
                    limit: QUERY_ROWS_MAX as u64,
                });
            }
            for rank in self.discounts.len()..rows.len() {
                self.discounts.push(1.0 / libm::log2(rank as f64 + 2.0));
            }
            let mut gains: Vec<f64> = rows.iter().map(|row| gain(labels[*row as usize])).collect();
            gains.sort_by(|one, other| other.total_cmp(one));
            let ideal_dcg = gains.iter().zip(&self.discounts).take(TRUNCATION_LEVEL);
            let start = self.rows.len();
            self.rows.extend(rows.iter().map(|row| first as u32 + row));
            self.queries.push(Query {
                rows: start..self.rows.len(),
                is_held_out: sort_key(rows[0]).0,
                ideal_dcg: ideal_dcg.map(|(gain, discount)| gain * discount).sum(),
            });
        }
        Ok(())
    }

    /// Computes the gradient and curvature of every row, and returns their maxima and the loss. The loss of a query is 1 - NDCG.
    pub(super) fn compute_gradients(
        &self,
        (labels, scores): (&[f64], &[f64]),
        weight: impl Fn(usize) -> f64,
        derivatives: &mut Vec<(f64, f64)>,
    ) -> Extent {
        derivatives.clear();
        derivatives.resize(labels.len(), (0.0, 0.0));
        let mut extent = Extent::default();
        let mut order = RankedRows::default();
        for query in &self.queries {
            order.rows.clear();
            order.rows.extend_from_slice(&self.rows[query.rows.clone()]);
            order
                .rows
                .sort_by(|one, other| scores[*other as usize].total_cmp(&scores[*one as usize]));
            let loss = 1.0 - self.ndcg(&order.rows, labels, query.ideal_dcg);
            if query.is_held_out {
                extent.loss += to_fixed(loss);
                extent.weight += to_fixed(1.0);
                continue;
            }
            extent.learnt_loss += to_fixed(loss);
            extent.learnt_weight += to_fixed(1.0);
            if query.ideal_dcg == 0.0 {
                continue;
            }
            self.compare(&mut order, labels, scores, query.ideal_dcg);
            for (row, (gradient, curvature)) in order.rows.iter().zip(&order.derivatives) {
                let weight = weight(*row as usize);
                let gradient = gradient * weight;
                let curvature = curvature * weight;
                extent.gradient_max = extent.gradient_max.max(gradient.abs());
                extent.curvature_max = extent.curvature_max.max(curvature);
                derivatives[*row as usize] = (gradient, curvature);
            }
        }
        extent
    }

    /// The NDCG of a ranking. It is 1 if the ideal DCG is 0.
    fn ndcg(&self, order: &[u32], labels: &[f64], ideal_dcg: f64) -> f64 {
        if ideal_dcg == 0.0 {
            return 1.0;
        }
        let gains = order.iter().map(|row| gain(labels[*row as usize]));
        let terms = gains.zip(&self.discounts).take(TRUNCATION_LEVEL);
        terms.map(|(gain, discount)| gain * discount).sum::<f64>() / ideal_dcg
    }

    /// Accumulates the pairwise gradients of one query.
    fn compare(&self, order: &mut RankedRows, labels: &[f64], scores: &[f64], ideal_dcg: f64) {
        let RankedRows { rows, derivatives } = order;
        derivatives.clear();
        derivatives.resize(rows.len(), (0.0, 0.0));
        let score = |rank: usize| scores[rows[rank] as usize];
        let label = |rank: usize| labels[rows[rank] as usize];
        let differ = score(0) != score(rows.len() - 1);
        let mut sum = 0.0;
        for one in 0..rows.len().min(TRUNCATION_LEVEL) {
            for other in one + 1..rows.len() {
                if label(one) == label(other) {
                    continue;
                }
                let (high, low) = if label(one) > label(other) { (one, other) } else { (other, one) };
                let score_diff = score(high) - score(low);
                let gain_diff = gain(label(high)) - gain(label(low));
                let mut delta_ndcg = gain_diff * (self.discounts[one] - self.discounts[other]) / ideal_dcg;
                if differ {
                    delta_ndcg /= SCORE_EPSILON + score_diff.abs();
                }
                let sigmoid = 1.0 / (1.0 + exp(score_diff));
                let gradient = sigmoid * delta_ndcg;
                let curvature = sigmoid * (1.0 - sigmoid) * delta_ndcg;
                derivatives[high].0 -= gradient;
                derivatives[low].0 += gradient;
                derivatives[high].1 += curvature;
                derivatives[low].1 += curvature;
                sum += 2.0 * gradient;
            }
        }
        if sum > 0.0 {
            let factor = libm::log2(1.0 + sum) / sum;
            for (gradient, curvature) in derivatives {
                *gradient *= factor;
                *curvature *= factor;
            }
        }
    }
}

/// The mean NDCG of the queries, as training measures it.
pub(crate) fn mean_ndcg(query_ids: &[u32], labels: &[f64], scores: &[f64]) -> Result<f64> {
    let mut queries = Queries::default();
    queries.add(0, query_ids, labels, &vec![true; labels.len()])?;
    let extent = queries.compute_gradients((labels, scores), |_| 1.0, &mut Vec::new());
    Ok(1.0 - ratio(extent.loss, extent.weight))
}

/// The undiscounted DCG gain of a label.
fn gain(label: f64) -> f64 {
    libm::exp2(label) - 1.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gradients_move_rows_toward_the_ideal_ranking_of_their_query() {
        let labels = [0.0, 2.0, 1.0, 0.0, 0.0, 3.0];
        let scores = [3.0, 1.0, 2.0, 0.5, 0.5, 0.0];
        let mut queries = Queries::default();
        queries.add(0, &[7, 7, 7, 7], &labels[..4], &[]).unwrap();
        queries.add(4, &[7, 7], &labels[4..], &[true, true]).unwrap();
        let mut derivatives = Vec::new();
        let extent = queries.compute_gradients((&labels, &scores), |_| 1.0, &mut derivatives);
        assert!(
            derivatives[0].0 > 0.0 && derivatives[1].0 < 0.0,
            "{derivatives:?}"
        );
        assert_eq!(
            derivatives[4..],
            [(0.0, 0.0); 2],
            "held-out rows have no gradient"
        );
        let sum: f64 = derivatives.iter().map(|(gradient, _)| gradient).sum();
        assert!(sum.abs() < 1e-12, "gradients sum to zero");
        // scikit-learn's ndcg_score with the gains 2^label - 1.
        let discount = |rank: f64| 1.0 / libm::log2(rank + 2.0);
        let train_ndcg = (discount(1.0) + 3.0 * discount(2.0)) / (3.0 + discount(1.0));
        let close = |actual: i128, expected: f64| {
            assert!((actual as f64 / to_fixed(1.0) as f64 - expected).abs() < 1e-9)
        };
        close(extent.learnt_loss, 1.0 - train_ndcg);
        close(extent.loss, 1.0 - discount(1.0));
        assert_eq!(
            (extent.learnt_weight, extent.weight),
            (to_fixed(1.0), to_fixed(1.0))
        );
    }
}
