//! XGBoost's link functions, computed in `f32`.
//!
//! XGBoost and `f32::exp` both call the system's `expf`. Another implementation would differ in the last bit of one prediction in
//! a thousand.

/// Converts a row's margins to predictions. Both are `f32` values stored as `f64`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Link {
    /// `1 / (1 + exp(-margin))` for each output: `binary:logistic`.
    Logistic,
    /// The softmax over all outputs: `multi:softprob`.
    Softmax,
    /// `exp(margin)` for each output: `count:poisson`, `reg:gamma`.
    Exponential,
    /// One-hot encoding of the largest margin, the first on a tie: `multi:softmax`, which predicts only the class.
    Argmax,
    /// 1 for each margin above 0, else 0: `binary:hinge`.
    Positive,
    /// The margins in ascending order: `reg:quantileerror` since XGBoost 3.4.
    Ascending,
}

impl Link {
    /// Converts one row's margins to predictions in place.
    pub(super) fn apply(self, margins: &mut [f64]) {
        let each = |margins: &mut [f64], link: fn(f32) -> f32| {
            for margin in margins {
                *margin = f64::from(link(*margin as f32));
            }
        };
        match self {
            Link::Logistic => each(margins, logistic),
            Link::Softmax => softmax(margins),
            Link::Exponential => each(margins, f32::exp),
            Link::Argmax => {
                let mut best = 0;
                for (index, margin) in margins.iter().enumerate() {
                    if *margin > margins[best] {
                        best = index;
                    }
                }
                margins.fill(0.0);
                margins[best] = 1.0;
            }
            Link::Positive => each(margins, |margin| f32::from(u8::from(margin > 0.0))),
            Link::Ascending => {
                margins.sort_by(|one, other| one.partial_cmp(other).unwrap_or(std::cmp::Ordering::Equal))
            }
        }
    }
}

/// The exponent is bounded so that it stays finite.
fn logistic(margin: f32) -> f32 {
    1.0 / ((-margin).min(88.7).exp() + 1.0)
}

/// Sums the exponentials in `f64` and divides in `f32`.
fn softmax(margins: &mut [f64]) {
    let max = margins.iter().copied().fold(f64::NEG_INFINITY, f64::max) as f32;
    let mut sum = 0.0;
    for margin in &mut *margins {
        *margin = f64::from((*margin as f32 - max).exp());
        sum += *margin;
    }
    for margin in margins {
        *margin = f64::from(*margin as f32 / sum as f32);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply_link(link: Link, margins: &[f64]) -> Vec<f64> {
        let mut margins = margins.to_vec();
        link.apply(&mut margins);
        margins
    }

    #[test]
    fn argmax_picks_the_first_largest_margin() {
        assert_eq!(apply_link(Link::Argmax, &[-1.0, 2.0, 2.0]), [0.0, 1.0, 0.0]);
        assert_eq!(apply_link(Link::Argmax, &[0.0, 0.0]), [1.0, 0.0]);
    }

    #[test]
    fn a_margin_of_zero_is_not_positive() {
        assert_eq!(apply_link(Link::Positive, &[-1.0, 0.0, 1e-30]), [0.0, 0.0, 1.0]);
    }

    #[test]
    fn quantiles_do_not_cross() {
        assert_eq!(apply_link(Link::Ascending, &[2.0, -1.0, 1.5]), [-1.0, 1.5, 2.0]);
    }

    #[test]
    fn predictions_are_single_precision() {
        let third = apply_link(Link::Softmax, &[1.0, 1.0, 1.0])[0];
        assert_eq!(third, f64::from(1.0_f32 / 3.0));
        assert_eq!(apply_link(Link::Logistic, &[0.0, 200.0, -200.0])[..2], [0.5, 1.0]);
        assert!(apply_link(Link::Logistic, &[-200.0])[0] > 0.0);
    }
}
