//! An iterator for many short scans in ascending key order, as in a join.
//!
//! A seek searches every memtable and level, so stepping to a nearby key is several times cheaper.

use rocksdb::DBRawIterator;

/// The number of steps that cost about as much as a seek.
const STEPS_MAX: usize = 8;
/// After this many consecutive targets were out of reach, only one in this many is tried by stepping.
const MISSES_MAX: usize = 8;

pub(super) struct Cursor<'a> {
    iterator: DBRawIterator<'a>,
    /// No stored key is strictly between this one and the iterator's.
    passed: Vec<u8>,
    misses: usize,
}

impl<'a> Cursor<'a> {
    /// Positions an iterator at `start`.
    pub(super) fn new(mut iterator: DBRawIterator<'a>, start: &[u8]) -> Self {
        iterator.seek(start);
        Self {
            iterator,
            passed: start.to_vec(),
            misses: 0,
        }
    }

    /// Moves to the first key at or after `target`, in either direction.
    pub(super) fn seek(mut self, target: &[u8]) -> Self {
        if self.passed.as_slice() < target
            && (self.misses < MISSES_MAX || self.misses.is_multiple_of(MISSES_MAX))
        {
            for _ in 0..STEPS_MAX {
                match self.iterator.key() {
                    Some(key) if key >= target => return Self { misses: 0, ..self },
                    Some(_) => self.step(),
                    None => break,
                }
            }
        }
        Self {
            misses: self.misses + 1,
            ..Self::new(self.iterator, target)
        }
    }

    pub(super) fn step(&mut self) {
        if let Some(key) = self.iterator.key() {
            key.clone_into(&mut self.passed);
            self.iterator.next();
        }
    }

    /// The current key and value; `None` at the end or after an error.
    pub(super) fn item(&self) -> Option<(&[u8], &[u8])> {
        self.iterator.item()
    }

    /// The read error, if any, with the last key before it.
    pub(super) fn status(&self) -> Result<(), (&[u8], rocksdb::Error)> {
        self.iterator
            .status()
            .map_err(|error| (self.passed.as_slice(), error))
    }
}
