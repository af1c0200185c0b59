//! When a gate tests an undecided candidate again. With a holdout of a week, its looks cover about 7, 10, 14, 20 and 28 days.
//!
//! Invariant: the retests of a candidate share the error rate of its first test, so all looks together have at most twice that.

use super::Looks;

/// The first test and the retests of one candidate.
pub const LOOKS_MAX: u32 = 5;
/// The new labels that a retest needs, in percent of those of the previous look.
const GROWTH_PERCENT: u64 = 40;

/// The test for a candidate's look with this number, counted from 1.
pub const fn test_for(look: u32) -> Looks {
    if look > 1 { Looks::Retest } else { Looks::Once }
}

/// How many labels must arrive after a look at `compared` labels, so that few looks cover a long period.
pub const fn new_labels_min(compared: u64) -> u64 {
    (compared * GROWTH_PERCENT).div_ceil(100)
}
