//! Measures how much ordinary windows differ from each other, beyond sampling error.
//!
//! For example, every day's temperatures differ significantly from those of a year, and its flight distances hardly do. So the
//! temperature gets a wide range, and the distance a narrow one.
//!
//! Invariants: independent rows almost always have a range of 0, which leaves the decision to the tests. All numbers are finite.

use serde::{Deserialize, Serialize};

use super::cells::{Cells, VALUES_MIN, gap};
use super::share::Share;
use crate::error::Result;
use crate::profile::ReferenceProfile;
use crate::profile::counts::{FeatureCounts, ProfileCounts, Rows};

/// The fewest windows from which a range is measured.
pub const WINDOWS_MIN: usize = 7;
/// The standard deviations that chance can explain.
const DEVIATIONS: f64 = 4.0;
/// A range is this multiple of the largest gap, plus [`FEW_WINDOWS_MARGIN`] over the number of windows.
const MARGIN: f64 = 1.2;
const FEW_WINDOWS_MARGIN: f64 = 4.0;
/// An input that varies by window has one source for many rows, whose short outages are ordinary. So its missing or unseen share
/// must change by this part of the range of its values,
const OUTAGE_PART: f64 = 0.1;
/// or by this share of the rows.
const OUTAGE_SHARE_MAX: f64 = 0.08;
/// However wide a range is, a window is outside it if this share of its values is beyond all training values.
const OUTSIDE_SHARE: f64 = 0.5;
/// A large shift has a gap of this multiple of the range,
const LARGE_MULTIPLE: f64 = 2.5;
/// and at least this gap, which is about half a standard deviation.
const LARGE_GAP_MIN: f64 = 0.4;

/// The usual range of each input and of the prediction, for windows of one length.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Noise {
    /// The number of windows that it was measured on.
    pub windows: u32,
    /// The inputs in profile order, then the prediction.
    ranges: Vec<Range>,
}

/// The usual range of one feature.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Range {
    /// The limit for the gaps of the values.
    values: f64,
    /// The limit for the gap of the missing share.
    missing: f64,
    /// The limit for the gap of the share of unseen categories.
    unseen: f64,
    /// The largest scale factor of a window.
    pub(super) scale: f64,
    /// The largest share of a window's values in the cell that is most frequent overall.
    pub(super) mode_share: f64,
    /// The largest share of a window's values in any other cell.
    pub(super) other_share: f64,
}

impl Noise {
    /// Compares each window with the sum of all.
    pub(super) fn measure(
        profile: &ReferenceProfile,
        windows: &[ProfileCounts],
        origin: Rows,
    ) -> Result<Noise> {
        let mut sum = ProfileCounts::zero(profile);
        windows.iter().try_for_each(|window| sum.merge(window))?;
        let range = |position: usize| {
            let mut samples: Vec<Cells<'_>> = windows
                .iter()
                .map(|it| Cells::at(profile, it, position))
                .collect();
            if let (Rows::Reference, Some(FeatureCounts::Categorical(training))) =
                (origin, profile.reference.features.get(position))
            {
                // A category would have been unseen if all its rows are in one window. The tests already expect single rows.
                for sample in &mut samples {
                    let counts = sample.present.iter().zip(&training.categories);
                    sample.unseen = counts
                        .filter(|(own, all)| own == all && **own > 1)
                        .map(|(own, _)| *own)
                        .sum();
                }
            }
            Range::measure(&Cells::at(profile, &sum, position), &samples)
        };
        Ok(Noise {
            windows: windows.len() as u32,
            ranges: (0..=profile.features.len()).map(range).collect(),
        })
    }

    pub(super) fn range(&self, position: usize) -> Option<Range> {
        self.ranges.get(position).copied()
    }
}

impl Range {
    /// The range of independent rows.
    pub(super) const NONE: Range = Range {
        values: 0.0,
        missing: 0.0,
        unseen: 0.0,
        scale: 1.0,
        mode_share: 0.0,
        other_share: 0.0,
    };

    fn measure(sum: &Cells<'_>, windows: &[Cells<'_>]) -> Range {
        let share_limit = |count: fn(&Cells<'_>) -> u64| {
            let expected = count(sum) as f64 / sum.rows().max(1) as f64;
            let gaps = windows
                .iter()
                .map(|it| (vec![gap(count(it), it.rows(), expected)], it.rows()));
            limit(&gaps.collect::<Vec<_>>())
        };
        let filled: Vec<&Cells<'_>> = windows.iter().filter(|it| it.values() >= VALUES_MIN).collect();
        let gaps: Vec<(Vec<f64>, u64)> = filled.iter().map(|it| (it.gaps(sum), it.values())).collect();
        let mut range = Range {
            values: limit(&gaps),
            missing: share_limit(|it| it.missing),
            unseen: share_limit(|it| it.unseen),
            ..Range::NONE
        };
        if range.values == 0.0 {
            return range;
        }
        let mode = sum.mode();
        for window in filled {
            let others = window
                .present
                .iter()
                .enumerate()
                .filter(|(cell, _)| *cell != mode);
            let other = others.map(|(_, count)| *count).max().unwrap_or(0);
            range.scale = range.scale.max(window.scale_factor(sum));
            range.mode_share = range.mode_share.max(window.share(window.present[mode]));
            range.other_share = range.other_share.max(window.share(other));
        }
        range
    }

    /// Whether ordinary windows have values that differ this much.
    pub(super) fn covers_values(&self, reference: &Cells<'_>, current: &Cells<'_>) -> bool {
        let outside = current.share(current.unseen) - reference.share(reference.unseen);
        self.values > 0.0
            && (current.edges.is_none() || outside < OUTSIDE_SHARE)
            && largest(&current.gaps(reference)) <= with_sampling_error(self.values, current.values())
    }

    /// Whether the values are far outside the range.
    pub(super) fn is_large_shift(&self, reference: &Cells<'_>, current: &Cells<'_>) -> bool {
        let limit = with_sampling_error(LARGE_MULTIPLE * self.values, current.values());
        largest(&current.gaps(reference)) > limit.max(LARGE_GAP_MIN)
    }

    pub(super) fn covers_missing(&self, share: Share) -> bool {
        self.covers_share(self.missing, share)
    }

    pub(super) fn covers_unseen(&self, share: Share) -> bool {
        self.covers_share(self.unseen, share)
    }

    fn covers_share(&self, limit: f64, share: Share) -> bool {
        let rows = share.rows.current;
        let size = gap(share.hits.current, rows, share.reference()).abs();
        share.change().abs() < OUTAGE_SHARE_MAX.min(OUTAGE_PART * self.values)
            || (limit > 0.0 && size <= with_sampling_error(limit, rows))
    }
}

fn with_sampling_error(limit: f64, rows: u64) -> f64 {
    (limit * limit + DEVIATIONS * DEVIATIONS / rows.max(1) as f64).sqrt()
}

fn largest(gaps: &[f64]) -> f64 {
    gaps.iter().map(|gap| gap.abs()).fold(0.0, f64::max)
}

/// The limit for the gaps of windows, given with their rows. It covers the most extreme window, and the variance between windows
/// that are too small to show it one by one.
fn limit(windows: &[(Vec<f64>, u64)]) -> f64 {
    let Some((first, _)) = windows.first() else {
        return 0.0;
    };
    let count = windows.len() as f64;
    // An upper bound on the mean square of standard normal values.
    let chance = 1.0 + DEVIATIONS * (2.0 / count).sqrt() + 2.0 * DEVIATIONS / count;
    let mut variances = vec![0.0_f64; first.len()];
    let mut observed = 0.0_f64;
    let mut excess = 0.0_f64;
    for (gaps, rows) in windows {
        let size = largest(gaps);
        let sampling = 1.0 / (*rows).max(1) as f64;
        observed = observed.max(size);
        // The largest of very many gaps needs a wider allowance to count at all.
        if size > (DEVIATIONS + 1.0) * sampling.sqrt() {
            excess = excess.max(size * size - DEVIATIONS * DEVIATIONS * sampling);
        }
        for (variance, gap) in variances.iter_mut().zip(gaps) {
            *variance += (gap * gap - chance * sampling) / count;
        }
    }
    let margin = MARGIN + FEW_WINDOWS_MARGIN / count;
    let spread = DEVIATIONS * variances.into_iter().fold(0.0, f64::max).sqrt();
    spread.min(margin * observed).max(margin * excess.sqrt())
}
