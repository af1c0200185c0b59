//! What the earlier change events of a partition have shown about their table. Pure.
//!
//! It is part of the checkpoint, so a retry interprets every change in the same way.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use covey_state::Timestamp;

use super::ChangeClock;
use super::debezium::{Evidence, hash};

/// The maximum number of rejected changes that are remembered individually.
const GAPS_MAX: usize = 128;
/// The maximum number of columns that are remembered to have placeholders.
const MARKED_COLUMNS_MAX: usize = 64;

/// The state of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CaptureState {
    pub(super) images: RowImages,
    /// The hashes of the columns that have had a placeholder. Null in such a column is never an unchanged value.
    marked: BTreeSet<u64>,
    /// By hash of the message key and offset: a row that was created before this time misses that change.
    gaps: BTreeMap<(u64, i64), Timestamp>,
    /// The latest time of a gap that was forgotten. It applies to all keys.
    floor: Option<Timestamp>,
}

/// A change that outdates the stored row of its key, if it becomes a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    /// The hash of the message key.
    pub(super) key: u64,
    /// The offset of the message.
    pub(super) offset: i64,
    /// A time after that of all earlier rows, and not after that of any later one.
    pub(super) at: Timestamp,
    /// Whether the change is stored as well, and so outdates only a row that it may have left under another entity.
    pub(super) is_stored: bool,
}

/// How much of a changed row the database logs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum RowImages {
    #[default]
    Unknown,
    /// Unknown, after this [`Evidence::Sample`].
    Sampled(u32, u32),
    Partial,
    Whole,
}

impl RowImages {
    /// The conclusion after one more event.
    pub(super) const fn after(self, evidence: Evidence) -> Self {
        match (self, evidence) {
            (_, Evidence::Whole | Evidence::OtherDatabase) => Self::Whole,
            (_, Evidence::Partial) => Self::Partial,
            (Self::Sampled(names, values), Evidence::Sample(new_names, new_values))
                if names == new_names && values != new_values =>
            {
                Self::Whole
            }
            (Self::Unknown | Self::Sampled(..), Evidence::Sample(names, values)) => {
                Self::Sampled(names, values)
            }
            (images, Evidence::None | Evidence::Sample(..)) => images,
        }
    }
}

impl CaptureState {
    /// Notes a change that became a dead letter.
    pub fn add_gap(&mut self, gap: Gap) {
        // Such changes are common in a source that starts in the middle of its topic, and must not raise the floor.
        if gap.is_stored && self.gaps.len() >= GAPS_MAX / 2 {
            return;
        }
        self.gaps.insert((gap.key, gap.offset), gap.at);
        if self.gaps.len() > GAPS_MAX
            && let Some((at, key)) = self.gaps.iter().map(|(key, at)| (*at, *key)).min()
        {
            self.gaps.remove(&key);
            self.floor = self.floor.max(Some(at));
        }
    }

    /// Whether any stored row may be outdated.
    pub fn has_gaps(&self) -> bool {
        !self.gaps.is_empty() || self.floor.is_some()
    }

    /// Forgets all gaps, once their dead letters are replayed or discarded.
    pub fn close_gaps(&mut self) {
        self.gaps = BTreeMap::new();
        self.floor = None;
    }

    /// Forgets the gaps of the changes that are read again from this clock.
    pub fn rewind(&mut self, clock: ChangeClock) {
        let next = clock.next(None);
        self.gaps.retain(|_, at| Some(*at) <= next);
        self.floor = self.floor.min(next);
    }

    /// Notes that a column has had a placeholder.
    pub(super) fn mark(&mut self, column: &str) {
        if self.marked.len() < MARKED_COLUMNS_MAX {
            self.marked.insert(hash(column.as_bytes()));
        }
    }

    /// Whether a column is known to have a placeholder for an unchanged value.
    pub(super) fn is_marked(&self, column: &str) -> bool {
        self.marked.contains(&hash(column.as_bytes()))
    }

    /// Whether a change with this message key may be a dead letter. Once half of the gaps are taken, not all are remembered.
    pub(super) fn has_gap(&self, key: u64) -> bool {
        self.gaps.len() >= GAPS_MAX / 2 || self.gap_times(key, 0..i64::MAX).next().is_some()
    }

    /// Whether a change at one of these offsets, after the row with this message key and created time, may have been rejected.
    pub(super) fn is_outdated(&self, key: u64, created: Timestamp, offsets: Range<i64>) -> bool {
        self.gap_times(key, offsets)
            .chain(self.floor)
            .any(|at| created < at)
    }

    /// The times of the known gaps with this message key at these offsets.
    pub(super) fn gap_times(&self, key: u64, offsets: Range<i64>) -> impl Iterator<Item = Timestamp> {
        let gaps = self
            .gaps
            .range((key, offsets.start)..(key, offsets.end.max(offsets.start)));
        gaps.map(|(_, at)| *at)
    }

    /// The form in a mark, unless nothing is known.
    pub fn to_text(&self) -> Option<String> {
        let images = match self.images {
            RowImages::Unknown => None,
            RowImages::Sampled(names, values) => Some(format!("sampled={names}/{values}")),
            RowImages::Partial => Some("images=partial".to_owned()),
            RowImages::Whole => Some("images=whole".to_owned()),
        };
        let floor = self.floor.map(|at| format!("floor={}", at.micros()));
        let gaps = self
            .gaps
            .iter()
            .map(|((key, offset), at)| format!("{key:x}/{offset}={}", at.micros()));
        let marked = self.marked.iter().map(|column| format!("marked={column:x}"));
        let words: Vec<String> = images
            .into_iter()
            .chain(marked)
            .chain(floor)
            .chain(gaps)
            .collect();
        (!words.is_empty()).then(|| words.join(" "))
    }

    /// Reads the result of [`Self::to_text`].
    pub fn from_text(text: &str) -> Self {
        let mut state = Self::default();
        let time = |text: &str| text.parse().ok().map(Timestamp::from_micros);
        let sampled = |text: &str| {
            let (names, values) = text.split_once('/')?;
            Some(RowImages::Sampled(names.parse().ok()?, values.parse().ok()?))
        };
        let message = |text: &str| {
            let (key, offset) = text.split_once('/')?;
            Some((u64::from_str_radix(key, 16).ok()?, offset.parse().ok()?))
        };
        for word in text.split(' ').filter_map(|word| word.split_once('=')) {
            match word {
                ("sampled", hashes) => state.images = sampled(hashes).unwrap_or_default(),
                ("images", "partial") => state.images = RowImages::Partial,
                ("images", "whole") => state.images = RowImages::Whole,
                ("marked", column) => state.marked.extend(u64::from_str_radix(column, 16)),
                ("floor", at) => state.floor = time(at),
                (key, at) => state.gaps.extend(message(key).zip(time(at))),
            }
        }
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forgotten_gap_outdates_every_older_row() {
        let mut state = CaptureState::default();
        let time = Timestamp::from_micros;
        for number in 0..=GAPS_MAX as i64 {
            assert!(!state.is_outdated(u64::MAX, time(0), 0..999));
            let key = number.unsigned_abs();
            let at = time(100 + number);
            let is_stored = false;
            state.add_gap(Gap {
                key,
                offset: number,
                at,
                is_stored,
            });
        }
        state.images = RowImages::Sampled(1, 2);
        state.mark("note");
        assert!(state.has_gap(u64::MAX));
        assert_eq!(CaptureState::from_text(&state.to_text().unwrap()), state);
        assert!(state.is_outdated(0, time(99), 0..999) && state.is_outdated(u64::MAX, time(99), 0..999));
        assert!(!state.is_outdated(0, time(100), 0..999));
        assert!(state.is_outdated(5, time(104), 0..999) && !state.is_outdated(5, time(105), 0..999));
        assert!(!state.is_outdated(5, time(104), 0..5));
    }
}
