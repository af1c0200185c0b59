//! When a partition's offsets were stored in all groups, which bounds what a restored cluster reads again. Pure.
//!
//! Invariant: offsets increase and times never decrease. Dropping an entry only makes a restore read more.

use covey_sources::kafka::ChangeClock;
use covey_state::Timestamp;

/// The maximum number of entries. Each doubling of age takes up to two, so they span weeks.
const ENTRIES_MAX: usize = 32;
/// The resolution at the recent end.
const MINUTE_MICROS: i64 = 60_000_000;

/// A partition's progress over time, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct History(Vec<Entry>);

/// All messages before `offset` were stored by the time `at`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry {
    at: Timestamp,
    offset: i64,
    /// The partition's clock at `offset`.
    clock: ChangeClock,
}

impl History {
    /// Notes that everything before `offset` is stored. An offset that has not moved keeps its earlier time.
    pub(super) fn record(&mut self, now: Timestamp, offset: i64, clock: ChangeClock) {
        let newest = self.0.last().copied();
        if newest.is_some_and(|newest| newest.offset >= offset) {
            return;
        }
        let at = newest.map_or(now, |newest| newest.at.max(now));
        self.0.push(Entry { at, offset, clock });
        // Keeps the last entry of each interval, so the one before an idle period survives. Intervals double with age.
        self.0.reverse();
        self.0.dedup_by(|older, newer| {
            let minutes = at.micros().saturating_sub(newer.at.micros()) / MINUTE_MICROS;
            let width = MINUTE_MICROS << minutes.max(1).ilog2();
            older.at.micros() / width == newer.at.micros() / width
        });
        self.0.truncate(ENTRIES_MAX);
        self.0.reverse();
    }

    /// Drops the entries after `until`, or all without it. Returns the offset and clock of the newest one that remains.
    pub(super) fn rewind(&mut self, until: Option<Timestamp>) -> Option<(i64, ChangeClock)> {
        self.0
            .retain(|entry| until.is_some_and(|until| entry.at <= until));
        self.0.last().map(|entry| (entry.offset, entry.clock))
    }

    /// The form in a mark, unless it is empty.
    pub(super) fn to_text(&self) -> Option<String> {
        let entry = |entry: &Entry| {
            let last = entry.clock.last.map(|last| last.micros().to_string());
            let last = last.unwrap_or_default();
            let runs = u8::from(entry.clock.is_running);
            format!("{},{},{last},{runs}", entry.at.micros(), entry.offset)
        };
        let entries: Vec<String> = self.0.iter().map(entry).collect();
        (!entries.is_empty()).then(|| entries.join(" "))
    }

    /// Reads the result of [`Self::to_text`].
    pub(super) fn from_text(text: &str) -> Self {
        let entry = |text: &str| {
            let mut parts = text.split(',');
            Some(Entry {
                at: Timestamp::from_micros(parts.next()?.parse().ok()?),
                offset: parts.next()?.parse().ok()?,
                clock: ChangeClock {
                    last: parts.next()?.parse().ok().map(Timestamp::from_micros),
                    is_running: parts.next()? == "1",
                },
            })
        };
        Self(text.split(' ').filter_map(entry).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minute(number: i64) -> Timestamp {
        Timestamp::from_micros(number * MINUTE_MICROS)
    }

    #[test]
    fn history_spans_days_and_is_finest_at_the_recent_end() {
        let mut history = History::default();
        for number in 0..=10_000 {
            history.record(minute(number), number, ChangeClock::default());
        }
        assert!(history.0.len() <= ENTRIES_MAX);
        for age in [0, 1, 10, 100, 3_000] {
            let (offset, _) = history.rewind(Some(minute(10_000 - age))).unwrap();
            assert!(
                (10_000 - 4 * age..=10_000 - age).contains(&offset),
                "{age}: {offset}"
            );
        }
    }

    #[test]
    fn idle_partition_keeps_its_first_time_and_its_clock() {
        let clock = ChangeClock {
            last: Some(minute(1)),
            is_running: true,
        };
        let mut history = History::default();
        history.record(minute(2), 7, clock);
        history.record(minute(500), 7, clock);
        history.record(minute(900), 8, ChangeClock::default());
        assert_eq!(History::from_text(&history.to_text().unwrap()), history);
        assert_eq!(history.rewind(Some(minute(2))), Some((7, clock)));
        assert_eq!(history.rewind(None), None);
    }
}
