//! Per-partition sums for multinomial logistic regression, which uses the same solver as the binary case.
//!
//! The probabilities are the softmax of one score per class, as in scikit-learn. A point holds the weights of the first class, those of
//! the second, and so on, then the intercepts. The Hessian spans all classes, so it limits the number of columns.
//!
//! Invariant: the sums are bit-for-bit deterministic, as in the binary case.

use crate::error::{Error, Result};
use crate::linear::{Coefficients, check_lengths};
use crate::preprocess::DESIGN_COLUMNS_MAX;
use crate::preprocess::encode::{Design, DesignRow};
use crate::symmetric::PackedSymmetric;

use super::LogisticSums;

/// The maximum number of design columns for the given number of classes.
pub(crate) fn columns_max(classes: usize) -> usize {
    if classes > 2 { DESIGN_COLUMNS_MAX / classes } else { DESIGN_COLUMNS_MAX }
}

/// The sums of one partition at a point; `labels` are class indices.
///
/// # Errors
/// [`Error::Shape`] if labels, weights or point do not fit the design.
pub(crate) fn partial(
    design: &Design,
    labels: &[f64],
    weights: &[f64],
    point: &[f64],
    classes: usize,
) -> Result<LogisticSums> {
    check_lengths(design, labels, weights)?;
    let columns = design.columns();
    let order = classes * (design.columns() + 1);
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
    let mut probabilities = vec![0.0; classes];
    for (position, (label, weight)) in labels.iter().zip(weights).enumerate() {
        let row = design.row(position);
        let label = *label as usize;
        let (column_weights, intercepts) = point.split_at(classes * columns);
        for (class, (probability, intercept)) in probabilities.iter_mut().zip(intercepts).enumerate() {
            *probability = row.dot(&column_weights[class * columns..][..columns]) + intercept;
        }
        sums.weight += weight;
        sums.loss += weight * softmax(&mut probabilities, label);
        for (class, probability) in probabilities.iter().enumerate() {
            let slope = weight * (probability - f64::from(u8::from(class == label)));
            let class_gradient = &mut sums.gradient[class * columns..][..columns];
            for (sum, value) in class_gradient.iter_mut().zip(row.numeric) {
                *sum += slope * value;
            }
            for column in row.set {
                class_gradient[*column as usize] += slope;
            }
            sums.gradient[classes * columns + class] += slope;
        }
        add_curvature(&mut sums.hessian, row, columns, &probabilities, *weight);
    }
    Ok(sums)
}

/// Turns scores into probabilities, and returns the loss −ln p(label).
pub(crate) fn softmax(scores: &mut [f64], label: usize) -> f64 {
    let max = scores.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    let label_score = scores.get(label).map_or(0.0, |score| score - max);
    let mut sum = 0.0;
    for score in &mut *scores {
        *score = libm::exp(*score - max);
        sum += *score;
    }
    for score in scores {
        *score /= sum;
    }
    libm::log(sum) - label_score
}

/// Adds one row to the Hessian. Each pair of classes gets the row's outer product, scaled by the derivative of one class's
/// probability with respect to the other's score.
fn add_curvature(
    hessian: &mut PackedSymmetric,
    row: DesignRow<'_>,
    columns: usize,
    probabilities: &[f64],
    weight: f64,
) {
    let first = |class: usize| class * columns;
    let intercept = |class: usize| probabilities.len() * columns + class;
    for (one, probability) in probabilities.iter().enumerate() {
        for (other, other_probability) in probabilities.iter().enumerate().skip(one) {
            let same = f64::from(u8::from(one == other));
            let factor = weight * probability * (same - other_probability);
            hessian.add_block(row, first(one), first(other), factor);
            hessian.add_to_column(row, first(one), intercept(other), factor);
            if one != other {
                hessian.add_to_column(row, first(other), intercept(one), factor);
            }
            hessian.add_at(intercept(one), intercept(other), factor);
        }
    }
}

/// The coefficients of each class. Intercepts are centred on 0, because softmax is shift-invariant.
pub(crate) fn coefficients(point: &[f64], classes: usize) -> Vec<Coefficients> {
    let columns = point.len() / classes - 1;
    let (column_weights, intercepts) = point.split_at(classes * columns);
    let mean = intercepts.iter().sum::<f64>() / classes as f64;
    let class_coefficients = |(class, intercept): (usize, &f64)| Coefficients {
        weights: column_weights[class * columns..][..columns].to_vec(),
        intercept: intercept - mean,
    };
    intercepts.iter().enumerate().map(class_coefficients).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rows with a number and one of two categories.
    fn design() -> (Design, Vec<f64>, Vec<f64>) {
        let numbers: Vec<[f64; 1]> = (0..12).map(|row| [f64::from(row % 5) / 2.0 - 1.0]).collect();
        let sets: Vec<[u32; 1]> = (0..12).map(|row| [1 + row % 2]).collect();
        let rows = numbers.iter().zip(&sets);
        let rows: Vec<DesignRow<'_>> = rows.map(|(numeric, set)| DesignRow { numeric, set }).collect();
        let labels = (0..12).map(|row| f64::from(row % 3)).collect();
        let weights = (0..12).map(|row| 1.0 + f64::from(row % 2)).collect();
        (Design::from_rows(3, &rows), labels, weights)
    }

    #[test]
    fn gradient_and_hessian_match_finite_differences() {
        let (design, labels, weights) = design();
        let at = |point: &[f64]| partial(&design, &labels, &weights, point, 3).unwrap();
        let point: Vec<f64> = (0..12).map(|index| f64::from(index) / 7.0 - 0.8).collect();
        let sums = at(&point);
        let step = 1e-6;
        for index in 0..12 {
            let perturb = |sign: f64| {
                let mut point = point.clone();
                point[index] += sign * step;
                at(&point)
            };
            let above = perturb(1.0);
            let below = perturb(-1.0);
            let slope = (above.loss - below.loss) / (2.0 * step);
            assert!((slope - sums.gradient[index]).abs() < 1e-7, "gradient {index}");
            for other in 0..12 {
                let slope = (above.gradient[other] - below.gradient[other]) / (2.0 * step);
                let actual = sums.hessian.get(index.min(other), index.max(other));
                assert!(
                    (slope - actual).abs() < 1e-7,
                    "hessian {index} {other}: {slope} {actual}"
                );
            }
        }
    }
}
