//! Exponentially decayed sums, which do not depend on the order of their rows.
//!
//! A row's weight at a read time is `2^-(age / half-life)`. That is a factor of the row's time times a factor of the read time, so a tile
//! can add up the first ones exactly. They would overflow over a long history, so they start again in each *epoch* of
//! [`HALF_LIVES_MAX`] half-lives. Even and odd epochs have separate sums, and a read scales each to its time.
//!
//! Invariant: a window is no longer than an epoch, so each of its sums has the rows of one epoch.

use super::ColumnTile;
use crate::catalog::window::HALF_LIVES_MAX;
use crate::id::Timestamp;

/// The input of one of the four column parts of a decayed window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Decay {
    half_life_micros: i64,
    /// 0 for the rows of even epochs, and 1 for the others.
    parity: i64,
    /// Whether it adds up the weights instead of the weighted values.
    is_weight: bool,
}

impl Decay {
    /// The parts in their order in a tile.
    pub(super) fn parts(half_life_micros: i64) -> [Self; 4] {
        [(0, false), (1, false), (0, true), (1, true)].map(|(parity, is_weight)| Self {
            half_life_micros,
            parity,
            is_weight,
        })
    }

    /// What a row adds to this part; `None` if it is in the other kind of epoch.
    pub(super) fn term(self, event_time: Timestamp, number: f64) -> Option<f64> {
        let epoch = epoch_of(event_time, self.half_life_micros);
        if epoch.rem_euclid(2) != self.parity {
            return None;
        }
        let weight = libm::exp2(half_lives_after(epoch, event_time, self.half_life_micros));
        Some(if self.is_weight { weight } else { weight * number })
    }
}

/// The sum of the weighted values as of `at`, given a window's parts.
pub(super) fn sum(parts: &[ColumnTile], half_life_micros: i64, at: Timestamp) -> f64 {
    scaled(parts.iter().take(2), half_life_micros, at)
}

/// The weighted mean; `None` without values.
pub(super) fn mean(parts: &[ColumnTile], half_life_micros: i64) -> Option<f64> {
    // The mean is the same at any later time, and the weights cannot underflow at this one.
    let times = parts.iter().take(2).filter_map(newest_time);
    let at = times.max()?;
    let weights = scaled(parts.iter().skip(2).take(2), half_life_micros, at);
    Some(sum(parts, half_life_micros, at) / weights)
}

fn scaled<'a>(parts: impl Iterator<Item = &'a ColumnTile>, half_life_micros: i64, at: Timestamp) -> f64 {
    let mut total = 0.0;
    for part in parts {
        if let Some(newest) = newest_time(part) {
            let epoch = epoch_of(newest, half_life_micros);
            total += part.sum.value() * libm::exp2(-half_lives_after(epoch, at, half_life_micros));
        }
    }
    total
}

fn newest_time(part: &ColumnTile) -> Option<Timestamp> {
    part.last.map(|(version, _)| version.event_time)
}

const fn epoch_of(time: Timestamp, half_life_micros: i64) -> i64 {
    time.micros().div_euclid(HALF_LIVES_MAX * half_life_micros)
}

/// The half-lives from the end of an epoch to a time. They are negative within the epoch, so no term exceeds its value.
fn half_lives_after(epoch: i64, time: Timestamp, half_life_micros: i64) -> f64 {
    let end = i128::from(epoch + 1) * i128::from(HALF_LIVES_MAX * half_life_micros);
    (i128::from(time.micros()) - end) as f64 / half_life_micros as f64
}
