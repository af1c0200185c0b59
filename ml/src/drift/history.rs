//! What a reference profile records about the windows of its training period.
//!
//! A monitor's window length is unknown at training time, so the noise is measured for several lengths.
//!
//! Invariant: its size depends on the number of inputs, and not on the rows or the period.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::cells::VALUES_MIN;
use super::noise::{Noise, WINDOWS_MIN};
use crate::error::Result;
use crate::frame::Frame;
use crate::profile::counts::{NumericCounts, ProfileCounts, Rows, check_predictions, count_inputs};
use crate::profile::{ReferenceProfile, tail};

const MINUTE_MICROS: i64 = 60_000_000;
/// The window lengths, from a minute to a week.
const LENGTHS_MINUTES: [i64; 6] = [1, 10, 60, 360, 1_440, 10_080];
/// The maximum number of windows per length.
const WINDOWS_MAX: usize = 400;
/// Larger references are sampled down to about this many rows,
const ROWS_MAX: usize = 1 << 17;
/// and this many values. It also limits the counters of the windows of one length.
const VALUES_MAX: usize = 1 << 22;

/// The training period of a profile.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct History {
    /// By ascending window length in microseconds.
    noise: Vec<(i64, Noise)>,
    /// The predictions over the whole period, if those of the reference are for held-out rows, which may be from one season.
    pub(super) predictions: Option<NumericCounts>,
}

impl ReferenceProfile {
    /// The noise of the longest measured windows that are no longer than these. Shorter windows vary at least as much.
    pub fn noise(&self, window_micros: i64) -> Option<&Noise> {
        let found = self
            .history
            .noise
            .iter()
            .rfind(|(length, _)| *length <= window_micros);
        found.map(|(_, noise)| noise)
    }

    /// Which of these row numbers, out of `total` rows, are enough for [`ReferenceProfile::record_history`].
    pub fn history_sample(&self, rows: std::ops::Range<usize>, total: usize) -> Vec<bool> {
        let wanted = ROWS_MAX.min(VALUES_MAX / self.features.len().max(1)) as u64;
        rows.map(|row| tail::mix(row as u64) % (total.max(1) as u64) < wanted)
            .collect()
    }

    /// Measures the noise of the reference rows, given their event times in microseconds, which are NaN where unknown.
    ///
    /// # Errors
    /// If the rows do not fit the profile, or do not have one prediction and time each.
    pub fn record_history(&mut self, frame: &Frame, predictions: &[f64], times: &[f64]) -> Result<()> {
        check_predictions(frame, predictions)?;
        check_predictions(frame, times)?;
        let mut mask = self.history_sample(0..frame.rows(), frame.rows());
        mask.iter_mut()
            .zip(times)
            .for_each(|(is_kept, time)| *is_kept &= time.is_finite());
        let select = |values: &[f64]| -> Vec<f64> {
            let kept = values.iter().zip(&mask).filter(|(_, is_kept)| **is_kept);
            kept.map(|(value, _)| *value).collect()
        };
        let frame = frame.filter(&mask)?;
        let predictions = select(predictions);
        let times = select(times);
        let limit = (VALUES_MAX / self.reference.counters()).clamp(WINDOWS_MIN, WINDOWS_MAX);
        let mut history = History::default();
        for length in LENGTHS_MINUTES.map(|minutes| minutes * MINUTE_MICROS) {
            let numbers: Vec<i64> = times
                .iter()
                .map(|time| (*time as i64).div_euclid(length))
                .collect();
            let chosen = choose_windows(&numbers, limit);
            if chosen.len() < WINDOWS_MIN {
                continue;
            }
            // One more window takes the remaining rows.
            let mut windows = vec![ProfileCounts::zero(self); chosen.len() + 1];
            let targets: Vec<usize> = numbers
                .iter()
                .map(|it| chosen.binary_search(it).unwrap_or(chosen.len()))
                .collect();
            count_inputs(self, &frame, Rows::Reference, &mut windows, |row| targets[row])?;
            for (target, prediction) in targets.iter().zip(&predictions) {
                windows[*target].observe_predictions(self, &[*prediction]);
            }
            windows.pop();
            history
                .noise
                .push((length, Noise::measure(self, &windows, Rows::Reference)?));
        }
        if self.held_out && times.windows(2).any(|pair| pair[0] != pair[1]) {
            let mut all = ProfileCounts::zero(self);
            all.observe_predictions(self, &predictions);
            history.predictions = Some(all.prediction);
        }
        *self.history = history;
        Ok(())
    }
}

/// The numbers of up to `limit` windows with enough rows, ascending. Empty if most rows are in smaller windows.
fn choose_windows(numbers: &[i64], limit: usize) -> Vec<i64> {
    let mut sizes: BTreeMap<i64, u64> = BTreeMap::new();
    for number in numbers {
        *sizes.entry(*number).or_default() += 1;
    }
    let rows = numbers.len() as u64;
    let mean = rows / sizes.len().max(1) as u64;
    // The period may cover only a small part of its first and last window.
    let ends = [sizes.keys().next().copied(), sizes.keys().next_back().copied()];
    sizes.retain(|number, size| *size >= VALUES_MIN && (2 * *size >= mean || !ends.contains(&Some(*number))));
    if 2 * sizes.values().sum::<u64>() < rows {
        return Vec::new();
    }
    let mut chosen: Vec<i64> = sizes.into_keys().collect();
    // A regular stride could select the same hour of each day.
    chosen.sort_by_key(|number| tail::mix(*number as u64));
    chosen.truncate(limit);
    chosen.sort_unstable();
    chosen
}
