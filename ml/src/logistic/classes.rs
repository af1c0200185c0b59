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
    if classes > 2 {
        DESIGN_COLUMNS_MAX / classes
    } else {
        DESIGN_COLUMNS_MAX
    }
}

/// The sums of one partition at a point; `labels` are class indices.
///
/// # Errors
/// [`Error::Shape`] if labels, weights or point do not fit the design.
pub(crate) fn partial(
    design: &Design,
    (labels, weights): (&[f64], &[f64]),
    (point, classes): (&[f64], usize),
) -> Result<LogisticSums> {
    check_lengths(design, labels, weights)?;
    let (columns, order) = (design.columns(), classes * (design.columns() + 1));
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
    let mut shares = vec![0.0; classes];
    for (position, (label, weight)) in labels.iter().zip(weights).enumerate() {
        let (row, label) = (design.row(position), *label as usize);
        let (of_columns, intercepts) = point.split_at(classes * columns);
        for (class, (share, intercept)) in shares.iter_mut().zip(intercepts).enumerate() {
            *share = row.dot(&of_columns[class * columns..][..columns]) + intercept;
        }
        sums.weight += weight;
        sums.loss += weight * softmax(&mut shares, label);
        for (class, share) in shares.iter().enumerate() {
            let slope = weight * (share - f64::from(u8::from(class == label)));
            let of_class = &mut sums.gradient[class * columns..][..columns];
            for (sum, value) in of_class.iter_mut().zip(row.numeric) {
                *sum += slope * value;
            }
            for column in row.set {
                of_class[*column as usize] += slope;
            }
            sums.gradient[classes * columns + class] += slope;
        }
        add_curvature(&mut sums.hessian, (row, columns), (&shares, *weight));
    }
    Ok(sums)
}

/// Turns scores into probabilities, and returns the loss −ln p(label).
pub(crate) fn softmax(scores: &mut [f64], label: usize) -> f64 {
    let greatest = scores.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    let of_label = scores.get(label).map_or(0.0, |score| score - greatest);
    let mut sum = 0.0;
    for score in &mut *scores {
        *score = libm::exp(*score - greatest);
        sum += *score;
    }
    for score in scores {
        *score /= sum;
    }
    libm::log(sum) - of_label
}

/// Adds one row to the Hessian. Each pair of classes gets the row's outer product, scaled by the derivative of one class's
/// probability with respect to the other's score.
fn add_curvature(
    hessian: &mut PackedSymmetric,
    (row, columns): (DesignRow<'_>, usize),
    (shares, weight): (&[f64], f64),
) {
    let first = |class: usize| class * columns;
    let intercept = |class: usize| shares.len() * columns + class;
    for (one, share) in shares.iter().enumerate() {
        for (other, other_share) in shares.iter().enumerate().skip(one) {
            let same = f64::from(u8::from(one == other));
            let factor = weight * share * (same - other_share);
            hessian.add_block(row, (first(one), first(other)), factor);
            hessian.add_line(row, (first(one), intercept(other)), factor);
            if one != other {
                hessian.add_line(row, (first(other), intercept(one)), factor);
            }
            hessian.add_at((intercept(one), intercept(other)), factor);
        }
    }
}

/// The coefficients of each class. Intercepts are centred on 0, because softmax is shift-invariant.
pub(crate) fn coefficients(point: &[f64], classes: usize) -> Vec<Coefficients> {
    let columns = point.len() / classes - 1;
    let (of_columns, intercepts) = point.split_at(classes * columns);
    let mean = intercepts.iter().sum::<f64>() / classes as f64;
    let of_class = |(class, intercept): (usize, &f64)| Coefficients {
        weights: of_columns[class * columns..][..columns].to_vec(),
        intercept: intercept - mean,
    };
    intercepts.iter().enumerate().map(of_class).collect()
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
        (Design::of(3, &rows), labels, weights)
    }

    #[test]
    fn gradient_and_hessian_are_the_slopes_of_the_loss_and_the_gradient() {
        let (design, labels, weights) = design();
        let at = |point: &[f64]| partial(&design, (&labels, &weights), (point, 3)).unwrap();
        let point: Vec<f64> = (0..12).map(|place| f64::from(place) / 7.0 - 0.8).collect();
        let here = at(&point);
        let step = 1e-6;
        for place in 0..12 {
            let beside = |way: f64| {
                let mut point = point.clone();
                point[place] += way * step;
                at(&point)
            };
            let (above, below) = (beside(1.0), beside(-1.0));
            let slope = (above.loss - below.loss) / (2.0 * step);
            assert!((slope - here.gradient[place]).abs() < 1e-7, "gradient {place}");
            for other in 0..12 {
                let slope = (above.gradient[other] - below.gradient[other]) / (2.0 * step);
                let found = here.hessian.get(place.min(other), place.max(other));
                assert!(
                    (slope - found).abs() < 1e-7,
                    "hessian {place} {other}: {slope} {found}"
                );
            }
        }
    }
}
