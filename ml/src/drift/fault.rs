//! Recognizes the changes of an input that point to a broken data pipeline, and not to a change in the world.
//!
//! Invariant: what ordinary windows do is no fault. The day of the week has one value per day, and is not stuck.

use serde::{Deserialize, Serialize};

use super::cells::{Cells, VALUES_MIN};
use super::noise::Range;
use super::reference::Counts;

/// The share of values far beyond the training range that shows a unit change.
const FAR_SHARE_MIN: f64 = 0.2;
/// In a window that alerts anyway, this share shows one that began late in it.
const ONSET_SHARE_MIN: f64 = 0.02;
/// The smallest factor of a unit change that stays near the training range.
const SCALE_FACTOR_MIN: f64 = 5.0;
/// It is also this multiple of the largest ordinary factor, or its square for an input with calm windows, such as rainfall.
const SCALE_MARGIN: f64 = 2.0;
/// The share that counts as nearly all values.
const NEARLY_ALL: f64 = 0.9;

/// A way in which an input is broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// The values have another order of magnitude.
    UnitChange,
    /// Nearly all rows have one value, or are in one bin.
    StuckValue,
    /// More values are missing.
    NullJump,
}

/// The fault that explains a significant change in an input's values, if any.
pub(super) fn of_values(
    counts: &Counts<'_>,
    reference: &Cells<'_>,
    current: &Cells<'_>,
    range: &Range,
) -> Option<Fault> {
    if reference.values().min(current.values()) < VALUES_MIN {
        return None;
    }
    let mode = current.mode();
    let last = current.present.len() - 1;
    let is_one_value = match counts {
        Counts::Numeric(..) => {
            if far_excess(counts) >= FAR_SHARE_MIN || is_rescaled(reference, current, range) {
                return Some(Fault::UnitChange);
            }
            // A trend or a new season also leaves the training range.
            (mode != 0 && mode != last) || reference.share(reference.present[mode]) >= 1.0 - NEARLY_ALL
        }
        Counts::Categorical(counts) => mode != last || counts.current.distinct_new() == 1,
    };
    let usual = if mode == reference.mode() { range.mode_share } else { range.other_share };
    let usual = usual.max(reference.share(reference.present[mode]));
    let rest = 1.0 - current.share(current.present[mode]);
    (is_one_value && rest < (1.0 - NEARLY_ALL) * (1.0 - usual)).then_some(Fault::StuckValue)
}

/// Whether enough values are far outside the training range for the start of a unit change.
pub(super) fn has_onset(counts: &Counts<'_>) -> bool {
    far_excess(counts) >= ONSET_SHARE_MIN
}

/// The share of far values, less an allowance for those of the reference. With bins from a few rows, ordinary values are far too.
fn far_excess(counts: &Counts<'_>) -> f64 {
    let Counts::Numeric(_, before, now) = counts else {
        return 0.0;
    };
    let (reference, current) = Cells::pair(counts);
    current.share(now.far) - reference.share(before.far).sqrt()
}

/// Whether the median has another magnitude, or the values are between those of training, as when counts become fractions.
fn is_rescaled(reference: &Cells<'_>, current: &Cells<'_>, range: &Range) -> bool {
    let margin = if range.mode_share < NEARLY_ALL {
        SCALE_MARGIN
    } else {
        SCALE_MARGIN * SCALE_MARGIN
    };
    let mut nonzero = 0_u64;
    let mut between = 0_u64;
    for (cell, ..) in current.sizes() {
        nonzero += current.present[cell];
        if reference.present[cell] == 0 && (1..current.present.len() - 1).contains(&cell) {
            between += current.present[cell];
        }
    }
    let has_factor = current.scale_factor(reference) >= SCALE_FACTOR_MIN.max(margin * range.scale);
    (has_factor && !current.has_left_zero(reference))
        || (range.other_share < NEARLY_ALL
            && between >= VALUES_MIN
            && between as f64 >= NEARLY_ALL * nonzero as f64)
}
