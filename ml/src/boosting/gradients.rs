//! Per-row gradients and Hessians, packed into words for histogram accumulation.

use super::histogram::{Scale, pack};
use super::objective::{Objective, logistic, whole};
use super::partition::Rows;
use super::plan::{Drawing, Plan};
use crate::forest::kernel::machine::Wide;

/// One word per row and output.
#[derive(Debug, Default)]
pub(super) struct Gradients {
    /// The words of the first output, then those of the second, and so on.
    words: Vec<i64>,
    rows: usize,
    /// Each row's pairwise gradient and Hessian, for ranking.
    pub(super) pushed: Vec<(f64, f64)>,
    /// The words multiplied by each row's bootstrap count; empty without bootstrapping.
    drawn: Vec<i64>,
}

impl Gradients {
    /// The words of the rows for an output.
    pub(super) fn words(&self, output: usize) -> &[i64] {
        if self.drawn.is_empty() {
            &self.words[output * self.rows..(output + 1) * self.rows]
        } else {
            &self.drawn
        }
    }

    /// Computes the words of all rows and outputs.
    pub(super) fn compute(&mut self, plan: &Plan, rows: &Rows, scores: &[f64], scales: &[Scale]) {
        let objective = plan.settings.objective;
        let (count, outputs) = (rows.count(), objective.outputs());
        self.rows = count;
        self.drawn.clear();
        self.words.resize(count * outputs, 0);
        let words = &mut self.words;
        if plan.is_averaged() {
            // Averaged trees keep the base scores.
            let of_outputs = words
                .chunks_exact_mut(count.max(1))
                .zip(scores.chunks_exact(count.max(1)));
            for (output, (words, scores)) in of_outputs.enumerate() {
                each(words, rows, (scores, scales[0]), |label, score| {
                    (score - objective.target(label, output), 1.0)
                });
            }
            return;
        }
        match objective {
            Objective::Logistic => Wide::detect().run(
                #[inline(always)]
                || each(words, rows, (scores, scales[0]), logistic),
            ),
            Objective::Softmax { .. } => self.shares(rows, scores, (objective, scales[0])),
            Objective::Squared
            | Objective::Absolute
            | Objective::Quantile { .. }
            | Objective::Poisson
            | Objective::Tweedie { .. } => each(words, rows, (scores, scales[0]), |label, score| {
                objective.derivatives(label, &[score], 0)
            }),
            Objective::Ranked => {
                let (scale, units) = (scales[0], (scales[0].gradient_unit(), scales[0].curvature_unit()));
                for (word, (gradient, curvature)) in words.iter_mut().zip(&self.pushed) {
                    *word = pack(whole(gradient * units.0), whole(curvature * units.1), scale.shift);
                }
            }
        }
    }

    /// Computes the words of all softmax outputs, exponentiating once per row.
    fn shares(&mut self, rows: &Rows, scores: &[f64], (objective, scale): (Objective, Scale)) {
        let (gradient_unit, curvature_unit) = (scale.gradient_unit(), scale.curvature_unit());
        let mut shares = vec![0.0; objective.outputs()];
        for row in 0..self.rows {
            for (output, share) in shares.iter_mut().enumerate() {
                *share = scores[output * self.rows + row];
            }
            objective.shares(&mut shares);
            let weight = rows.weight(row);
            for (output, share) in shares.iter().enumerate() {
                let (gradient, curvature) =
                    objective.of_share(*share, objective.target(rows.label(row), output));
                self.words[output * self.rows + row] = pack(
                    whole(gradient * weight * gradient_unit),
                    whole(curvature * weight * curvature_unit),
                    scale.shift,
                );
            }
        }
    }

    /// Weights each row by its bootstrap count.
    pub(super) fn redraw(&mut self, output: usize, rows: &Rows, drawing: &Drawing) {
        self.drawn.clear();
        if drawing.times_max() == 1 {
            return;
        }
        let words = &self.words[output * self.rows..(output + 1) * self.rows];
        let drawn = words
            .iter()
            .enumerate()
            .map(|(row, word)| word * drawing.times(rows.identity(row)));
        self.drawn.extend(drawn);
    }
}

/// Writes one word per row, from its label and score.
#[inline(always)]
fn each(
    words: &mut [i64],
    rows: &Rows,
    (scores, scale): (&[f64], Scale),
    derivatives: impl Fn(f64, f64) -> (f64, f64),
) {
    let (gradient_unit, curvature_unit) = (scale.gradient_unit(), scale.curvature_unit());
    let pairs = rows.labels().iter().zip(scores);
    if rows.weights().is_empty() {
        for (word, (label, score)) in words.iter_mut().zip(pairs) {
            let (gradient, curvature) = derivatives(*label, *score);
            let (gradient, curvature) = (whole(gradient * gradient_unit), whole(curvature * curvature_unit));
            *word = pack(gradient, curvature, scale.shift);
        }
        return;
    }
    for (word, ((label, score), weight)) in words.iter_mut().zip(pairs.zip(rows.weights())) {
        let (gradient, curvature) = derivatives(*label, *score);
        let gradient = whole(gradient * weight * gradient_unit);
        *word = pack(gradient, whole(curvature * weight * curvature_unit), scale.shift);
    }
}
