//! Per-row gradients and Hessians, packed into words for histogram accumulation.

use super::histogram::{Scale, pack};
use super::objective::{Objective, logistic, round_to_i64};
use super::partition::Rows;
use super::plan::{Plan, RowSampler};
use crate::forest::kernel::simd::SimdLevel;

/// One word per row and output.
#[derive(Debug, Default)]
pub(super) struct Gradients {
    /// The words of the first output, then those of the second, and so on.
    words: Vec<i64>,
    rows: usize,
    /// Each row's pairwise gradient and Hessian, for ranking.
    pub(super) pairwise: Vec<(f64, f64)>,
    /// The words multiplied by each row's bootstrap count; empty without bootstrapping.
    resampled: Vec<i64>,
}

impl Gradients {
    /// The words of the rows for an output.
    pub(super) fn words(&self, output: usize) -> &[i64] {
        if self.resampled.is_empty() {
            &self.words[output * self.rows..(output + 1) * self.rows]
        } else {
            &self.resampled
        }
    }

    /// Computes the words of all rows and outputs.
    pub(super) fn compute(&mut self, plan: &Plan, rows: &Rows, scores: &[f64], scales: &[Scale]) {
        let objective = plan.settings.objective;
        let count = rows.count();
        let outputs = objective.outputs();
        self.rows = count;
        self.resampled.clear();
        self.words.resize(count * outputs, 0);
        let words = &mut self.words;
        if plan.is_averaged() {
            // Averaged trees keep the base scores.
            let per_output = words
                .chunks_exact_mut(count.max(1))
                .zip(scores.chunks_exact(count.max(1)));
            for (output, (words, scores)) in per_output.enumerate() {
                fill_words(words, rows, scores, scales[0], |label, score| {
                    (score - objective.target(label, output), 1.0)
                });
            }
            return;
        }
        match objective {
            Objective::Logistic => SimdLevel::detect().run(
                #[inline(always)]
                || fill_words(words, rows, scores, scales[0], logistic),
            ),
            Objective::Softmax { .. } => self.compute_softmax(rows, scores, objective, scales[0]),
            Objective::Squared
            | Objective::Absolute
            | Objective::Quantile { .. }
            | Objective::Poisson
            | Objective::Tweedie { .. } => fill_words(words, rows, scores, scales[0], |label, score| {
                objective.derivatives(label, &[score], 0)
            }),
            Objective::Ranked => {
                let scale = scales[0];
                let units = (scales[0].gradient_unit(), scales[0].hessian_unit());
                for (word, (gradient, hessian)) in words.iter_mut().zip(&self.pairwise) {
                    *word = pack(
                        round_to_i64(gradient * units.0),
                        round_to_i64(hessian * units.1),
                        scale.shift,
                    );
                }
            }
        }
    }

    /// Computes the words of all softmax outputs, exponentiating once per row.
    fn compute_softmax(&mut self, rows: &Rows, scores: &[f64], objective: Objective, scale: Scale) {
        let gradient_unit = scale.gradient_unit();
        let hessian_unit = scale.hessian_unit();
        let mut probabilities = vec![0.0; objective.outputs()];
        for row in 0..self.rows {
            for (output, probability) in probabilities.iter_mut().enumerate() {
                *probability = scores[output * self.rows + row];
            }
            objective.softmax(&mut probabilities);
            let weight = rows.weight(row);
            for (output, probability) in probabilities.iter().enumerate() {
                let (gradient, hessian) =
                    objective.softmax_derivatives(*probability, objective.target(rows.label(row), output));
                self.words[output * self.rows + row] = pack(
                    round_to_i64(gradient * weight * gradient_unit),
                    round_to_i64(hessian * weight * hessian_unit),
                    scale.shift,
                );
            }
        }
    }

    /// Weights each row by its bootstrap count.
    pub(super) fn resample(&mut self, output: usize, rows: &Rows, sampler: &RowSampler) {
        self.resampled.clear();
        if sampler.times_max() == 1 {
            return;
        }
        let words = &self.words[output * self.rows..(output + 1) * self.rows];
        let resampled = words
            .iter()
            .enumerate()
            .map(|(row, word)| word * sampler.times(rows.identity(row)));
        self.resampled.extend(resampled);
    }
}

/// Writes one word per row, from its label and score.
#[inline(always)]
fn fill_words(
    words: &mut [i64],
    rows: &Rows,
    scores: &[f64],
    scale: Scale,
    derivatives: impl Fn(f64, f64) -> (f64, f64),
) {
    let gradient_unit = scale.gradient_unit();
    let hessian_unit = scale.hessian_unit();
    let pairs = rows.labels().iter().zip(scores);
    if rows.weights().is_empty() {
        for (word, (label, score)) in words.iter_mut().zip(pairs) {
            let (gradient, hessian) = derivatives(*label, *score);
            let gradient = round_to_i64(gradient * gradient_unit);
            let hessian = round_to_i64(hessian * hessian_unit);
            *word = pack(gradient, hessian, scale.shift);
        }
        return;
    }
    for (word, ((label, score), weight)) in words.iter_mut().zip(pairs.zip(rows.weights())) {
        let (gradient, hessian) = derivatives(*label, *score);
        let gradient = round_to_i64(gradient * weight * gradient_unit);
        *word = pack(
            gradient,
            round_to_i64(hessian * weight * hessian_unit),
            scale.shift,
        );
    }
}
