//! Caches adjacent records while one entity is read at many timestamps.
//!
//! The timestamps of a training set are close together, so their windows share most tiles and their rows are adjacent in the
//! history. Records scanned for one timestamp are cached for the next. This works best from newest to oldest.
//!
//! Invariant: the cache returns exactly the records of the underlying view. It holds ranges that were scanned without gaps. A scan that
//! begins outside of them starts a new one; a scan that reaches the end of its range reads further records.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use covey_state::window::Hop;
use covey_state::{Fault, Key, Record, StateReader};

/// The number of records that are read from the underlying view at once.
const CHUNK_RECORDS: usize = 64;
/// The record limit of a range. A scan resets a range that exceeds it.
const CACHED_RECORDS_MAX: usize = 12_500;
/// The maximum number of history ranges: a window is read at its end, and at its start if that falls inside a tile.
const HISTORY_RANGES_MAX: usize = 4;

/// A view of one group that caches the history and the tiles that were read.
pub(super) struct ScanCache<'a> {
    inner: &'a dyn StateReader,
    /// In creation order.
    history: RefCell<Vec<CachedRange>>,
    tiles: RefCell<BTreeMap<Hop, CachedRange>>,
}

impl<'a> ScanCache<'a> {
    /// A view with an empty cache.
    pub(super) fn new(inner: &'a dyn StateReader) -> Self {
        Self {
            inner,
            history: RefCell::default(),
            tiles: RefCell::default(),
        }
    }
}

impl StateReader for ScanCache<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        self.inner.get(key)
    }

    fn get_many(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, Fault> {
        self.inner.get_many(keys)
    }

    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault> {
        self.glance(from, &mut |key, record| visit(key.clone(), record.clone()))
    }

    fn glance(
        &self,
        from: &Key,
        visit: &mut dyn FnMut(&Key, &Record) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        match from {
            Key::History(..) => {
                let mut ranges = self.history.borrow_mut();
                let known = ranges.iter().position(|range| range.covers(from));
                let index = known.unwrap_or_else(|| {
                    if ranges.len() == HISTORY_RANGES_MAX {
                        ranges.remove(0);
                    }
                    ranges.push(CachedRange::default());
                    ranges.len() - 1
                });
                ranges[index].visit_from(self.inner, from, from, visit)
            }
            Key::Tile(entity, view, hop, start) => {
                // The windows of the next, earlier time begin slightly earlier, so the first scan starts before the requested
                // tile.
                let chunk = i64::try_from(CHUNK_RECORDS).unwrap_or(0);
                let start = start.plus_micros(-chunk * hop.micros());
                let start = Key::Tile(entity.clone(), *view, *hop, start);
                let mut tiles = self.tiles.borrow_mut();
                let range = tiles.entry(*hop).or_default();
                range.visit_from(self.inner, &start, from, visit)
            }
            _ => self.inner.glance(from, visit),
        }
    }
}

/// All records in a range of keys.
#[derive(Default)]
struct CachedRange {
    /// The first key of the range. The last one is the key of the last record.
    first: Option<Key>,
    /// Whether there are no further records after the last one.
    is_complete: bool,
    /// The records in the order of their keys.
    records: Vec<(Key, Record)>,
}

impl CachedRange {
    /// Visits the records from `from` on. If `from` is outside the range, the cache starts a new range at `start`, which must not
    /// be after `from`.
    fn visit_from(
        &mut self,
        inner: &dyn StateReader,
        start: &Key,
        from: &Key,
        visit: &mut dyn FnMut(&Key, &Record) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        if !self.covers(from) || self.records.len() > CACHED_RECORDS_MAX {
            *self = Self {
                first: Some(start.clone()),
                ..Self::default()
            };
        }
        self.scan(inner, from, visit)
    }

    fn covers(&self, key: &Key) -> bool {
        let reaches = || self.is_complete || self.records.last().is_some_and(|(last, _)| key <= last);
        self.first.as_ref().is_some_and(|first| first <= key) && reaches()
    }

    fn scan(
        &mut self,
        inner: &dyn StateReader,
        from: &Key,
        visit: &mut dyn FnMut(&Key, &Record) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        let mut next = self.records.partition_point(|(key, _)| key < from);
        loop {
            for (key, record) in &self.records[next..] {
                // Skips records that were cached before the beginning of this scan.
                if key >= from && visit(key, record).is_break() {
                    return Ok(());
                }
            }
            if self.is_complete {
                return Ok(());
            }
            next = self.records.len();
            self.fetch_next_chunk(inner)?;
        }
    }

    /// Reads the next records from the underlying view.
    fn fetch_next_chunk(&mut self, inner: &dyn StateReader) -> Result<(), Fault> {
        let last_key = self.records.last().map(|(last, _)| last.clone());
        let Some(start) = last_key.as_ref().or(self.first.as_ref()).cloned() else {
            return Ok(());
        };
        let records = &mut self.records;
        let mut fetched = 0;
        inner.scan(&start, &mut |key, record| {
            if last_key.as_ref() == Some(&key) {
                return ControlFlow::Continue(());
            }
            records.push((key, record));
            fetched += 1;
            if fetched < CHUNK_RECORDS {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        self.is_complete = fetched < CHUNK_RECORDS;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use covey_state::entity::EntityKey;
    use covey_state::read::{self, AsOf, ReadTime};
    use covey_state::window::{Aggregate, Function, HOUR, MINUTE};
    use covey_state::{Timestamp, Value};
    use covey_testkit::sample;

    use super::*;
    use crate::group::replay::TestGroup;

    #[test]
    fn cached_reads_match_uncached_reads_in_any_order() {
        let mut weather = sample::weather();
        // A window that begins within a tile.
        weather.definition.aggregates.push(Aggregate {
            step_micros: Some(MINUTE),
            ..Aggregate::new("wind", Function::Stddev, 5 * HOUR)
        });
        let mut replay = TestGroup::new(weather.clone());
        // A fixed sequence with large jumps, so that rows arrive late, close together and far apart.
        let step = |number: i64| (number * 7_919) % 4_001;
        for number in 0..1_500 {
            let airport = ["EWR", "JFK", "LGA"][usize::try_from(step(number) % 3).unwrap()];
            let values = vec![Value::Float64(step(number + 1) as f64), Value::Null];
            replay.push(
                Value::String(airport.to_owned()),
                5 * HOUR + step(number) * MINUTE,
                values,
            );
        }
        let cache = ScanCache::new(&replay.group);
        let ascending = (0..300).map(|number| number * 14);
        for minutes in ascending.clone().chain(ascending.rev()).chain((0..300).map(step)) {
            let at = Timestamp::from_micros(5 * HOUR + minutes * MINUTE + 1);
            for (airport, through) in [("JFK", None), ("LGA", Some(800))] {
                let entity = EntityKey::text(airport);
                let moment = ReadTime::Before(at);
                let as_of = AsOf {
                    read_time: moment,
                    through,
                };
                let row = |view: &dyn StateReader| read::latest_row(view, &entity, &weather, as_of).unwrap();
                let windows = |view: &dyn StateReader| {
                    read::aggregates(view, &weather, &entity, as_of, &[0, 1]).unwrap()
                };
                assert_eq!(row(&cache), row(&replay.group));
                assert_eq!(windows(&cache), windows(&replay.group));
            }
        }
    }
}
