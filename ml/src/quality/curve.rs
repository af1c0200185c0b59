//! The calibration curve: a penalized logistic regression of the label on a linear spline of the score's log odds.
//!
//! Isotonic regression would reproduce the convex hull of the ROC curve, and so overestimate the AUC.

use super::labeled_scores::ScoreGroup;
use crate::error::Result;
use crate::symmetric::PackedSymmetric;

const SEGMENTS_MAX: f64 = 10.0;
/// Log odds that are closer than this count as equal.
const TOLERANCE: f64 = 1e-4;
/// The weight of the penalty on a bend, relative to the information in the labels.
const BEND_PENALTY: f64 = 4.0;
/// The weight of the penalty on the distance from the model's own score, which keeps the fit finite if the classes are separated.
const RIDGE_PENALTY: f64 = 1e-3;
const ITERATIONS_MAX: usize = 100;
const HALVINGS_MAX: u32 = 30;
/// The fit ends when no step lowers the loss by this much.
const IMPROVEMENT_MIN: f64 = 1e-7;

/// Maps a score to the log odds of label 1. It is constant beyond its outer knots.
#[derive(Debug, Clone)]
pub(super) struct Curve {
    /// The log odds of the scores at which it may bend, ascending. There are at least two.
    knots: Vec<f64>,
    /// Its value at each knot.
    values: Vec<f64>,
    /// The inverse of their covariance matrix.
    information: PackedSymmetric,
    /// How far each value was moved from the best fit towards the model's own score.
    shrinkage: Vec<f64>,
}

/// The two knots around a score, each with its weight.
type Basis = [(usize, f64); 2];

/// The penalized negative log likelihood of the values at the knots.
struct Objective<'a> {
    groups: Vec<(Basis, &'a ScoreGroup)>,
    /// The values that leave the model's scores unchanged.
    identity: Vec<f64>,
    /// Each penalty is a weight and a linear combination of the distances from `identity`.
    penalties: Vec<(f64, Vec<(usize, f64)>)>,
}

impl Curve {
    /// Fits groups with both classes, in ascending order of score. Sampling has added `offset` to their log odds.
    pub(super) fn fit(groups: &[ScoreGroup], offset: f64) -> Result<Self> {
        let rows: f64 = groups.iter().map(|group| group.rows).sum();
        let positives: f64 = groups.iter().map(|group| group.positives).sum();
        let knots = knots(groups, positives, rows - positives);
        let objective = Objective::new(groups, &knots, offset);
        let mut values = objective.minimize(vec![log_odds(positives / rows); knots.len()])?;
        let (_, information) = objective.derivatives(&values);
        // Noise alone yields a deviance of about 1 per knot. A correction of that size would only harm a calibrated model.
        let deviance = 2.0 * (objective.loss(&objective.identity) - objective.loss(&values));
        let noise = knots.len() as f64 / deviance.max(knots.len() as f64);
        let mut shrinkage = Vec::new();
        for (value, identity) in values.iter_mut().zip(&objective.identity) {
            let shift = noise * noise * (identity - *value);
            *value += shift;
            shrinkage.push(shift);
        }
        Ok(Self {
            knots,
            values,
            information,
            shrinkage,
        })
    }

    /// The probability of label 1 at a score, after subtracting `offset` from its log odds.
    pub(super) fn probability(&self, score: f64, offset: f64) -> f64 {
        sigmoid(combine(&basis(&self.knots, score), &self.values) - offset)
    }

    /// Whether a score is within the range of the fitted ones.
    pub(super) fn covers(&self, score: f64) -> bool {
        (self.knots[0] - TOLERANCE..=self.knots[self.knots.len() - 1] + TOLERANCE).contains(&log_odds(score))
    }

    /// The mean squared error that the fit adds to a sum of the groups' expected positives, each times its slope.
    pub(super) fn squared_error(&self, groups: &[ScoreGroup], slopes: &[f64]) -> Result<f64> {
        let mut gradient = vec![0.0; self.knots.len()];
        for (group, slope) in groups.iter().zip(slopes) {
            for (knot, weight) in basis(&self.knots, group.score) {
                gradient[knot] += weight * slope * group.variance();
            }
        }
        let project =
            |vector: &[f64]| -> f64 { gradient.iter().zip(vector).map(|(one, other)| one * other).sum() };
        let solved = self.information.solve(&gradient)?;
        let bias = project(&self.shrinkage);
        Ok(project(&solved) + bias * bias)
    }
}

impl<'a> Objective<'a> {
    fn new(groups: &'a [ScoreGroup], knots: &[f64], offset: f64) -> Self {
        let ridges = (0..knots.len()).map(|knot| (RIDGE_PENALTY, vec![(knot, 1.0)]));
        // A bend is the change in slope, times the shorter of the two segments.
        let bends = knots.windows(3).enumerate().map(|(first, around)| {
            let left = around[1] - around[0];
            let right = around[2] - around[1];
            let before = left.min(right) / left;
            let after = left.min(right) / right;
            (
                BEND_PENALTY,
                vec![(first, before), (first + 1, -before - after), (first + 2, after)],
            )
        });
        Self {
            groups: groups
                .iter()
                .map(|group| (basis(knots, group.score), group))
                .collect(),
            identity: knots.iter().map(|knot| knot + offset).collect(),
            penalties: ridges.chain(bends).collect(),
        }
    }

    /// Newton's method with step halving.
    fn minimize(&self, mut values: Vec<f64>) -> Result<Vec<f64>> {
        for _ in 0..ITERATIONS_MAX {
            let (gradient, hessian) = self.derivatives(&values);
            let step = hessian.solve(&gradient)?;
            let loss = self.loss(&values);
            let moved = |halvings: u32| -> Vec<f64> {
                let divisor = f64::from(1_u32 << halvings);
                values
                    .iter()
                    .zip(&step)
                    .map(|(value, step)| value - step / divisor)
                    .collect()
            };
            let better = (0..HALVINGS_MAX)
                .map(moved)
                .find(|next| self.loss(next) < loss - IMPROVEMENT_MIN);
            let Some(better) = better else { break };
            values = better;
        }
        Ok(values)
    }

    fn loss(&self, values: &[f64]) -> f64 {
        let mut loss = 0.0;
        for (basis, group) in &self.groups {
            let margin = combine(basis, values);
            let softplus = margin.max(0.0) + libm::log1p(libm::exp(-margin.abs()));
            loss += group.rows * softplus - group.positives * margin;
        }
        for (weight, terms) in &self.penalties {
            let distance = combine(terms, values) - combine(terms, &self.identity);
            loss += weight * distance * distance / 2.0;
        }
        loss
    }

    /// The gradient and the Hessian.
    fn derivatives(&self, values: &[f64]) -> (Vec<f64>, PackedSymmetric) {
        let mut gradient = vec![0.0; values.len()];
        let mut hessian = PackedSymmetric::zero(values.len());
        let mut add = |terms: &[(usize, f64)], slope: f64, curvature: f64| {
            for (index, (knot, weight)) in terms.iter().enumerate() {
                gradient[*knot] += slope * weight;
                for (other, other_weight) in &terms[index..] {
                    hessian.add_at(*knot, *other, curvature * weight * other_weight);
                }
            }
        };
        for (basis, group) in &self.groups {
            let probability = sigmoid(combine(basis, values));
            let expected = group.rows * probability;
            add(
                basis.as_slice(),
                expected - group.positives,
                expected * (1.0 - probability),
            );
        }
        for (weight, terms) in &self.penalties {
            let distance = combine(terms, values) - combine(terms, &self.identity);
            add(terms.as_slice(), weight * distance, *weight);
        }
        (gradient, hessian)
    }
}

/// The log odds of a probability, which are finite also for 0 and 1.
pub(super) fn log_odds(probability: f64) -> f64 {
    let clipped = probability.clamp(f64::EPSILON, 1.0 - f64::EPSILON);
    libm::log(clipped / (1.0 - clipped))
}

fn sigmoid(margin: f64) -> f64 {
    1.0 / (1.0 + libm::exp(-margin))
}

/// The extreme scores, and quantiles between them for which both classes have the same weight.
fn knots(groups: &[ScoreGroup], positives: f64, negatives: f64) -> Vec<f64> {
    let segments = libm::cbrt(positives.min(negatives)).floor().min(SEGMENTS_MAX);
    let mut knots = vec![log_odds(groups[0].score)];
    let mut passed = 0.0_f64;
    for group in groups {
        let before = passed.floor();
        passed += segments * (group.positives / positives + (group.rows - group.positives) / negatives) / 2.0;
        if passed.floor() > before {
            knots.push(log_odds(group.score));
        }
    }
    knots.push(log_odds(groups[groups.len() - 1].score));
    knots.dedup_by(|next, previous| *next - *previous < TOLERANCE);
    if knots.len() == 1 {
        knots.push(knots[0] + TOLERANCE);
    }
    knots
}

fn basis(knots: &[f64], score: f64) -> Basis {
    let position = log_odds(score);
    let right = knots
        .partition_point(|knot| *knot < position)
        .clamp(1, knots.len() - 1);
    let share = ((position - knots[right - 1]) / (knots[right] - knots[right - 1])).clamp(0.0, 1.0);
    [(right - 1, 1.0 - share), (right, share)]
}

fn combine(terms: &[(usize, f64)], values: &[f64]) -> f64 {
    terms.iter().map(|(knot, weight)| weight * values[*knot]).sum()
}
