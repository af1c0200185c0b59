//! L2-regularized logistic regression by Newton's method (iteratively reweighted least squares). The multiclass case is in
//! `classes`.
//!
//! The objective is ½‖w‖² + c · Σ loss, as in scikit-learn's `LogisticRegression(C=c)`, with the intercept
//! not penalised. Each partition sends the loss, gradient and Hessian at a trial point; the coordinator adds
//! them, then either accepts the point and computes the next direction, or halves the step because the
//! objective rose.
//!
//! Convergence: stop when the gradient is below 1e-12 · c · Σ weights in every component, or when the next
//! Newton step is below 1e-10 of the point's size; that last step is still taken, since Newton's error
//! squares with every step (Nocedal and Wright, Numerical Optimization, theorem 3.5).
//!
//! Invariants: each step is bit-for-bit deterministic (`libm`, fixed order); the accepted
//! objective never rises by more than rounding; labels are 0 or 1.

pub(crate) mod classes;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::linear::{Coefficients, add_all, add_row, check_lengths};
use crate::preprocess::encode::Design;
use crate::symmetric::PackedSymmetric;

const GRADIENT_TOLERANCE: f64 = 1e-12;
const STEP_TOLERANCE: f64 = 1e-10;
/// Relative increase of the objective that is tolerated as rounding error.
const OBJECTIVE_ROUNDING: f64 = 1e-13;
/// Maximum step halvings before stopping at the last accepted point.
const HALVINGS_MAX: u32 = 30;

/// One partition's contribution at a trial point. The penalty is added by the coordinator.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LogisticSums {
    /// Rows added.
    pub rows: u64,
    /// Sum of the row weights.
    pub weight: f64,
    /// Weighted sum of the row losses, in nats.
    pub loss: f64,
    /// Gradient of the loss, the intercept last.
    pub gradient: Vec<f64>,
    /// Hessian of the loss, the intercept last.
    pub hessian: PackedSymmetric,
}

impl LogisticSums {
    /// The sums of one partition at a point (weights, then intercept).
    pub fn partial(design: &Design, labels: &[f64], weights: &[f64], point: &[f64]) -> Result<LogisticSums> {
        check_lengths(design, labels, weights)?;
        let order = design.columns() + 1;
        if point.len() != order {
            return Err(Error::Shape {
                what: "trial point",
                expected: order,
                actual: point.len(),
            });
        }
        let mut sums = LogisticSums {
            rows: design.rows() as u64,
            weight: 0.0,
            loss: 0.0,
            gradient: vec![0.0; order],
            hessian: PackedSymmetric::zero(order),
        };
        for (position, (label, weight)) in labels.iter().zip(weights).enumerate() {
            let row = design.row(position);
            let score = row.dot(&point[..order - 1]) + point[order - 1];
            let (probability, loss) = probability_and_loss(score, *label);
            sums.weight += weight;
            sums.loss += weight * loss;
            add_row(&mut sums.gradient, row, weight * (probability - label));
            sums.hessian
                .add_outer(row, weight * probability * (1.0 - probability));
        }
        Ok(sums)
    }

    /// Adds the sums of the next partition, in partition order.
    pub fn merge(&mut self, next: &LogisticSums) -> Result<()> {
        self.hessian.add(&next.hessian)?;
        self.rows += next.rows;
        self.weight += next.weight;
        self.loss += next.loss;
        add_all(&mut self.gradient, &next.gradient)
    }
}

/// The logistic function.
pub fn probability(score: f64) -> f64 {
    if score >= 0.0 {
        1.0 / (1.0 + libm::exp(-score))
    } else {
        let odds = libm::exp(score);
        odds / (1.0 + odds)
    }
}

/// The probability of label 1 and the loss −ln p(label), from one exponential and without overflow.
fn probability_and_loss(score: f64, label: f64) -> (f64, f64) {
    let small = libm::exp(-score.abs());
    let probability = if score >= 0.0 { 1.0 / (1.0 + small) } else { small / (1.0 + small) };
    let agrees = (label > 0.5) == (score >= 0.0);
    let loss = libm::log1p(small) + if agrees { 0.0 } else { score.abs() };
    (probability, loss)
}

/// Why the solver stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopReason {
    /// The gradient or the next step is within tolerance of zero.
    Converged,
    /// No shorter step lowers the objective: the point is as good as rounding allows.
    Stalled,
    /// The iteration limit was reached.
    OutOfIterations,
}

/// The solver state between evaluations. It is sufficient for another coordinator to resume.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewtonSolver {
    c: f64,
    iterations_max: u32,
    point: Vec<f64>,
    direction: Vec<f64>,
    scale: f64,
    objective: Option<f64>,
    gradient_max: f64,
    iterations: u32,
    halvings: u32,
    ending: Option<StopReason>,
}

impl NewtonSolver {
    /// Starts at zero, for a design matrix with `columns` columns.
    pub fn new(c: f64, iterations_max: u32, columns: usize) -> NewtonSolver {
        NewtonSolver {
            c,
            iterations_max,
            point: vec![0.0; columns + 1],
            direction: vec![0.0; columns + 1],
            scale: 1.0,
            objective: None,
            gradient_max: 0.0,
            iterations: 0,
            halvings: 0,
            ending: None,
        }
    }

    /// The next point to evaluate, or the solution once the solver has stopped.
    pub fn trial(&self) -> Vec<f64> {
        self.point
            .iter()
            .zip(&self.direction)
            .map(|(start, step)| start + self.scale * step)
            .collect()
    }

    /// Why the solver stopped, if it has.
    pub fn stop_reason(&self) -> Option<StopReason> {
        self.ending
    }

    /// Evaluations so far.
    pub fn iterations(&self) -> u32 {
        self.iterations
    }

    /// The objective at the last accepted point.
    pub fn objective(&self) -> Option<f64> {
        self.objective
    }

    /// The largest component of the gradient at the last accepted point.
    pub fn gradient_max(&self) -> f64 {
        self.gradient_max
    }

    /// The fitted coefficients.
    pub fn coefficients(&self) -> Coefficients {
        Coefficients::from_point(&self.trial())
    }

    /// Takes a step using the merged sums at the trial point. The point's last `intercepts` elements are intercepts.
    pub fn step(&mut self, mut sums: LogisticSums, intercepts: usize) -> Result<()> {
        if sums.gradient.len() != self.point.len() {
            let expected = self.point.len();
            let actual = sums.gradient.len();
            return Err(Error::Shape {
                what: "gradient",
                expected,
                actual,
            });
        }
        self.iterations += 1;
        let trial = self.trial();
        let weights = &trial[..trial.len() - intercepts];
        let penalty: f64 = weights.iter().map(|weight| weight * weight).sum::<f64>() / 2.0;
        let objective = self.c * sums.loss + penalty;
        if !objective.is_finite() {
            return Err(Error::NotFinite {
                what: "the logistic objective",
            });
        }
        if self
            .objective
            .is_some_and(|best| objective > best + OBJECTIVE_ROUNDING * best.abs())
        {
            self.halve();
            return Ok(());
        }
        for (slope, weight) in sums
            .gradient
            .iter_mut()
            .zip(weights.iter().chain(std::iter::repeat(&0.0)))
        {
            *slope = self.c * *slope + weight;
        }
        sums.hessian.scale(self.c);
        sums.hessian.penalise(1.0, intercepts);
        let newton = sums.hessian.solve(&sums.gradient)?;
        self.gradient_max = max_abs(&sums.gradient);
        self.objective = Some(objective);
        self.point = trial;
        self.direction = newton.into_iter().map(|step| -step).collect();
        self.scale = 1.0;
        self.halvings = 0;
        if self.gradient_max <= GRADIENT_TOLERANCE * self.c * sums.weight
            || max_abs(&self.direction) <= STEP_TOLERANCE * (1.0 + max_abs(&self.point))
        {
            self.ending = Some(StopReason::Converged);
        } else if self.iterations >= self.iterations_max {
            self.stop(StopReason::OutOfIterations);
        }
        Ok(())
    }

    fn halve(&mut self) {
        self.scale /= 2.0;
        self.halvings += 1;
        if self.halvings >= HALVINGS_MAX {
            self.stop(StopReason::Stalled);
        } else if self.iterations >= self.iterations_max {
            self.stop(StopReason::OutOfIterations);
        }
    }

    /// Stops at the last accepted point.
    fn stop(&mut self, reason: StopReason) {
        self.direction.fill(0.0);
        self.ending = Some(reason);
    }
}

fn max_abs(values: &[f64]) -> f64 {
    values.iter().fold(0.0, |max, value| value.abs().max(max))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_and_probability_are_stable_for_extreme_scores() {
        for (score, label) in [(800.0, 0.0), (-800.0, 1.0), (800.0, 1.0), (0.0, 1.0), (-2.0, 0.0)] {
            let (actual, loss) = probability_and_loss(score, label);
            assert!(loss.is_finite() && loss >= 0.0);
            assert_eq!(actual, probability(score));
        }
        assert_eq!(probability_and_loss(800.0, 0.0).1, 800.0);
    }

    #[test]
    fn a_step_that_raises_the_objective_is_halved() {
        let mut solver = NewtonSolver::new(1.0, 100, 0);
        let mut sums = LogisticSums {
            rows: 2,
            weight: 2.0,
            loss: 1.0,
            gradient: vec![1.0],
            hessian: PackedSymmetric::zero(1),
        };
        sums.hessian.add_outer(
            crate::preprocess::encode::DesignRow {
                numeric: &[],
                set: &[],
            },
            0.25,
        );
        solver.step(sums.clone(), 1).unwrap();
        assert_eq!(solver.trial(), [-4.0]);
        solver.step(LogisticSums { loss: 1.5, ..sums }, 1).unwrap();
        assert_eq!(solver.trial(), [-2.0]);
        assert_eq!((solver.iterations(), solver.stop_reason()), (2, None));
    }
}
