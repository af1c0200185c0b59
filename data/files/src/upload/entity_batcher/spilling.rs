//! Groups a whole input by entity, through an anonymous temporary file.
//!
//! The lanes in memory hold about two million rows. With many entities, that is too few rows of each to form blocks. Full lanes are
//! therefore written to a file. At the end, the rows of each lane are read back and divided into lanes that fit one request.
//!
//! If the file cannot be written or reaches its limit, the rows so far are released and the grouping starts again.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::ops::Range;

use super::lane::Lane;
use super::lanes::{Lanes, SlotClass};
use super::{EntityBatcher, LANES_MAX, Released, TaggedBatch};

/// The maximum size of the file.
const FILE_BYTES_MAX: u64 = 16 << 30;
/// The maximum memory for the error details of the rows in the file.
const DETAILS_BYTES_MAX: usize = 64 << 20;
/// The target size of a released lane relative to a request, so that most lanes fit into one.
const FILL: f64 = 0.8;
/// The number of lanes that are read back together, so that consecutive requests go to different groups.
const ROUND_LANES_MAX: usize = 4;

/// Receives the rows of a [`SpillingBatcher`].
pub trait RowSink<T> {
    /// Takes rows. An error ends the grouping.
    fn release(&mut self, rows: Released<T>) -> io::Result<()>;

    /// Reports, before the first rows, that any two lanes have either the same class or no entity in common.
    fn expect_disjoint_classes(&mut self);

    /// Reports that no entity of the rows so far has further rows.
    fn complete_entities(&mut self);
}

/// Collects all rows before it releases any, in bounded memory. Blocks.
#[derive(Debug)]
pub struct SpillingBatcher<T> {
    batcher: EntityBatcher<T>,
    /// The full lanes, in input order, by the index of their class.
    stored: Vec<Vec<Chunk<T>>>,
    /// The size of the stored rows, in requests.
    requests: f64,
    details_bytes: usize,
    file: Option<File>,
    file_bytes: u64,
    file_bytes_max: u64,
    has_released: bool,
}

#[derive(Debug)]
struct Chunk<T> {
    lane: Lane<T>,
    /// Where the file has the lane's rows; `None` if they are in memory.
    place: Option<Range<u64>>,
}

impl<T: Clone + PartialEq> SpillingBatcher<T> {
    /// A batcher for a view with these join keys.
    pub fn new(keys: Vec<String>) -> Self {
        Self {
            batcher: EntityBatcher::new(keys, LANES_MAX),
            stored: (0..LANES_MAX).map(|_| Vec::new()).collect(),
            requests: 0.0,
            details_bytes: 0,
            file: None,
            file_bytes: 0,
            file_bytes_max: FILE_BYTES_MAX,
            has_released: false,
        }
    }

    /// Adds a batch. Earlier rows are released only if their columns differ, or if there is no room for them.
    pub fn add(&mut self, added: TaggedBatch<T>, sink: &mut impl RowSink<T>) -> io::Result<()> {
        if added.batch.names != self.batcher.names {
            self.release_all(sink, false)?;
        }
        let mut has_room = true;
        for released in self.batcher.add(added) {
            let Released::Lane(class, mut lane) = released else {
                unreachable!("unchanged batches are released before the columns change");
            };
            self.requests += lane.fill();
            let place = self.write(&lane);
            if place.is_some() {
                lane.encoded = Vec::new();
                self.details_bytes += lane.bytes();
            }
            has_room &= place.is_some() && self.details_bytes <= DETAILS_BYTES_MAX;
            self.stored[class.index()].push(Chunk { lane, place });
        }
        if has_room { Ok(()) } else { self.release_all(sink, false) }
    }

    /// Releases all remaining rows.
    pub fn finish(mut self, sink: &mut impl RowSink<T>) -> io::Result<()> {
        let is_whole_input = !self.has_released;
        if is_whole_input {
            sink.expect_disjoint_classes();
        }
        self.release_all(sink, is_whole_input)
    }

    fn release_all(&mut self, sink: &mut impl RowSink<T>, is_whole_input: bool) -> io::Result<()> {
        let is_in_memory = self.stored.iter().all(Vec::is_empty);
        for released in self.batcher.drain() {
            self.has_released = true;
            match released {
                Released::Lane(class, lane) if !is_in_memory => {
                    self.requests += lane.fill();
                    self.stored[class.index()].push(Chunk { lane, place: None });
                }
                released @ Released::Lane(..) if is_whole_input => {
                    sink.release(released)?;
                    sink.complete_entities();
                }
                released => sink.release(released)?,
            }
        }
        if is_in_memory {
            return Ok(());
        }
        self.has_released = true;
        let parts = (self.requests / FILL / LANES_MAX as f64).ceil() as usize;
        let parts = parts.next_power_of_two().min(LANES_MAX);
        let round = (LANES_MAX / parts).min(ROUND_LANES_MAX);
        // The requests of a class are written one at a time, so a round has lanes of similar size.
        let mut indexes: Vec<usize> = (0..LANES_MAX).filter(|it| !self.stored[*it].is_empty()).collect();
        indexes.sort_by_key(|index| Reverse(self.stored[*index].len().ilog2()));
        for indexes in indexes.chunks(round) {
            self.release_round(indexes, parts, sink, is_whole_input)?;
        }
        self.requests = 0.0;
        self.details_bytes = 0;
        self.file = None;
        self.file_bytes = 0;
        Ok(())
    }

    /// Divides each of these stored lanes into `parts` lanes, and releases them alternately.
    fn release_round(
        &mut self,
        indexes: &[usize],
        parts: usize,
        sink: &mut impl RowSink<T>,
        is_whole_input: bool,
    ) -> io::Result<()> {
        let mut round = Vec::new();
        let mut started = BTreeSet::new();
        for &index in indexes {
            let lanes = Lanes::<T>::new(SlotClass::ALL.part(index, LANES_MAX), parts, &self.batcher.names);
            round.push((lanes, std::mem::take(&mut self.stored[index]).into_iter()));
        }
        while round.iter().any(|(_, chunks)| !chunks.as_slice().is_empty()) {
            for (lanes, chunks) in &mut round {
                let Some(chunk) = chunks.next() else { continue };
                for (class, full) in lanes.add(self.read(chunk)?) {
                    started.insert(class.index());
                    sink.release(Released::Lane(class, full))?;
                }
            }
        }
        let mut remaining: Vec<_> = round.into_iter().flat_map(|(lanes, _)| lanes.finish()).collect();
        remaining.sort_by_key(|(class, _)| (!started.contains(&class.index()), class.index()));
        for (class, lane) in remaining {
            if is_whole_input && !started.contains(&class.index()) {
                sink.complete_entities();
            }
            sink.release(Released::Lane(class, lane))?;
        }
        if is_whole_input {
            sink.complete_entities();
        }
        Ok(())
    }

    /// Appends the rows of a lane to the file; `None` if there is no room.
    fn write(&mut self, lane: &Lane<T>) -> Option<Range<u64>> {
        let bytes = &lane.encoded;
        let place = self.file_bytes..self.file_bytes + bytes.len() as u64;
        if place.end > self.file_bytes_max {
            return None;
        }
        if self.file.is_none() {
            self.file = covey_private::temp_file().ok();
        }
        let file = self.file.as_mut()?;
        file.seek(SeekFrom::Start(place.start)).ok()?;
        file.write_all(bytes).ok()?;
        self.file_bytes = place.end;
        Some(place)
    }

    fn read(&mut self, Chunk { mut lane, place }: Chunk<T>) -> io::Result<Lane<T>> {
        if let (Some(place), Some(file)) = (place, &mut self.file) {
            let mut bytes = vec![0; (place.end - place.start) as usize];
            file.seek(SeekFrom::Start(place.start))?;
            file.read_exact(&mut bytes)?;
            lane.encoded = bytes;
        }
        Ok(lane)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::tests::{batch, check_rows};
    use super::*;

    const CARDS: u64 = 3_000;
    const ROWS: u64 = 60_000;

    #[derive(Default)]
    struct Collected {
        released: Vec<Released<u64>>,
        /// The number of releases before each report of complete entities.
        completions: Vec<usize>,
    }

    impl RowSink<u64> for Collected {
        fn release(&mut self, rows: Released<u64>) -> io::Result<()> {
            self.released.push(rows);
            Ok(())
        }

        fn expect_disjoint_classes(&mut self) {
            assert!(self.released.is_empty());
        }

        fn complete_entities(&mut self) {
            self.completions.push(self.released.len());
        }
    }

    /// Groups rows that are wide enough to fill every lane.
    fn group(file_bytes_max: u64) -> Collected {
        let mut batcher = SpillingBatcher {
            file_bytes_max,
            ..SpillingBatcher::new(vec!["card".to_owned()])
        };
        let mut sink = Collected::default();
        for first in (0..ROWS).step_by(1_000) {
            let mut rows = batch("a", first..first + 1_000, CARDS);
            rows.batch.names.push("note".to_owned());
            let note = covey_values::Value::String("n".repeat(1_500));
            rows.batch.columns.push(vec![note; 1_000]);
            batcher.add(rows, &mut sink).unwrap();
        }
        batcher.finish(&mut sink).unwrap();
        sink
    }

    #[test]
    fn each_entity_is_in_one_request() {
        let Collected {
            released,
            completions,
        } = group(FILE_BYTES_MAX);
        assert!(completions.len() > LANES_MAX, "{completions:?}");
        assert_eq!(completions.last(), Some(&released.len()));
        assert!(released.iter().all(|rows| matches!(rows, Released::Lane(..))));
        let requests: BTreeMap<u64, BTreeSet<usize>> = check_rows(released, ROWS, CARDS);
        let whole = requests.values().filter(|requests| requests.len() == 1).count();
        assert!(whole as u64 > CARDS * 9 / 10, "{whole}");
        for requests in requests.values() {
            let round = |request: &usize| completions.partition_point(|end| end <= request);
            assert_eq!(requests.iter().map(round).collect::<BTreeSet<_>>().len(), 1);
        }
    }

    #[test]
    fn rows_are_released_early_without_room_in_the_file() {
        for file_bytes_max in [0, 4 << 20] {
            let Collected {
                released,
                completions,
            } = group(file_bytes_max);
            assert!(completions.is_empty(), "{completions:?}");
            check_rows(released, ROWS, CARDS);
        }
    }

    #[test]
    fn the_requests_of_large_entities_alternate() {
        let mut batcher = SpillingBatcher::new(vec!["card".to_owned()]);
        let mut sink = Collected::default();
        for first in (0..140_000).step_by(10_000) {
            batcher
                .add(batch("a", first..first + 10_000, 2), &mut sink)
                .unwrap();
        }
        batcher.finish(&mut sink).unwrap();
        let requests: BTreeSet<_> = check_rows(sink.released, 140_000, 2).into_values().collect();
        assert_eq!(
            requests,
            BTreeSet::from([[0, 2, 4], [1, 3, 5]].map(BTreeSet::from))
        );
    }
}
