//! Range checksums of a group's state, for comparing replicas without transferring data.
//!
//! One replica splits a span of keys into ranges, and the others checksum the same ranges. A range that differs is split again,
//! down to one key. Memory use is independent of state size, since only one hash is open at a time.
//!
//! Invariant: every record is verified before it is hashed. A corrupt record aborts the scan with an error naming its key and, if
//! RocksDB knows it, its file.

use std::ops::ControlFlow;

use covey_state::Digest;
use covey_state::key::Table;
use rocksdb::ReadOptions;
use sha2::{Digest as _, Sha256};

use super::dropped::is_dropped;
use super::layout::{self, PREFIX_BYTES, TABLES, table_name};
use super::retention::is_expired;
use super::view::GroupView;
use crate::error::{DataLocation, Error};

/// Readahead size for long scans.
const READ_AHEAD_BYTES: usize = 1 << 20;

/// A position between two keys of a group, across all tables in checksum order. Comparable across replicas. Defaults to the
/// beginning.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Position(Vec<u8>);

impl Position {
    /// After the last key.
    pub fn end() -> Self {
        Self(vec![number(TABLES.len())])
    }

    /// Decodes a position received from another replica.
    pub fn from_bytes(bytes: &[u8]) -> Self {
        Self(bytes.to_vec())
    }

    /// The wire encoding of the position.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Just before a key, given by its table index and its stored bytes.
    fn before(table: usize, stored: &[u8]) -> Self {
        let mut bytes = vec![number(table)];
        bytes.extend_from_slice(stored.get(PREFIX_BYTES..).unwrap_or_default());
        Self(bytes)
    }

    /// The table index, and the part of the key after the group's prefix.
    fn split(&self) -> (usize, &[u8]) {
        match self.0.split_first() {
            Some((table, key)) => (usize::from(*table), key),
            None => (0, &[]),
        }
    }
}

/// How to split a span of keys into ranges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Split {
    /// By size, up to a maximum number of ranges.
    Every {
        /// Keys in one range; at least one.
        keys: u64,
        /// Bytes after which a range ends.
        bytes: u64,
        /// Maximum number of ranges.
        ranges: usize,
    },
    /// At these exclusive end positions, in ascending order.
    At(Vec<Position>),
}

/// The checksum of one key range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeChecksum {
    /// Where it ends and the next one begins.
    pub end: Position,
    /// How many keys it holds.
    pub keys: u64,
    /// The bytes of these keys and their values.
    pub bytes: u64,
    /// SHA-256 over all of them.
    pub digest: Digest,
}

/// The checksums of a span of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeChecksums {
    /// Consecutive ranges.
    pub ranges: Vec<RangeChecksum>,
    /// The first key in the span, if any.
    pub first: Option<DataLocation>,
}

impl GroupView {
    /// Computes range checksums starting at `from`.
    ///
    /// # Errors
    /// [`Error::Corrupt`] with the first corrupt record.
    pub fn checksums(&self, from: &Position, split: &Split) -> Result<RangeChecksums, Error> {
        self.check()?;
        // Expired and dropped records are skipped, because replicas remove them at different times.
        let cutoffs = self.retention_cutoffs()?;
        let dropped = self.dropped_ids()?;
        let mut sums = ChecksumBuilder::new(split);
        let (first, mut start) = from.split();
        for (table_index, table) in TABLES.into_iter().enumerate().skip(first) {
            let visit = |stored: &[u8], value: &[u8]| {
                self.verify(table, stored, value)
                    .map_err(|error| self.with_files(error, table, stored))?;
                if !cutoffs.is_empty() || !dropped.is_empty() {
                    let key = layout::parse_key(self.group(), table, stored)?;
                    if is_expired(&cutoffs, &key, stored, value) || is_dropped(&dropped, &key) {
                        return Ok(ControlFlow::Continue(()));
                    }
                }
                let flow = sums.push(Position::before(table_index, stored), value);
                if sums.first.is_none() && flow.is_continue() {
                    sums.first = Some(layout::locate(self.group(), table, stored));
                }
                Ok(flow)
            };
            if self.visit(table, start, visit)?.is_break() {
                return Ok(sums.build());
            }
            start = &[];
        }
        sums.finish();
        Ok(sums.build())
    }

    /// Scans a table's stored bytes from `start` without filling the cache.
    fn visit(
        &self,
        table: Table,
        start: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, Error>,
    ) -> Result<ControlFlow<()>, Error> {
        let (mut from, end) = layout::group_bounds(self.group());
        from.extend_from_slice(start);
        let mut options: ReadOptions = self.read_options();
        options.set_iterate_upper_bound(end);
        options.fill_cache(false);
        options.set_readahead_size(READ_AHEAD_BYTES);
        let db = self.db();
        let mut iterator = db.raw_iterator_cf_opt(super::family(db, table), options);
        iterator.seek(&from);
        // Track the position for error messages.
        let mut last = from;
        while let Some((key, value)) = iterator.item() {
            if !self.hides(table, key) && visit(key, value)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
            last.clear();
            last.extend_from_slice(key);
            iterator.next();
        }
        let read = iterator.status();
        read.map_err(|source| Error::from_read(|| layout::locate(self.group(), table, &last), source))?;
        Ok(ControlFlow::Continue(()))
    }

    /// Adds the files that may contain a corrupt record to its error.
    fn with_files(&self, error: Error, table: Table, stored: &[u8]) -> Error {
        let Error::Corrupt { location, mut reason } = error else {
            return error;
        };
        // A failure to list the files must not hide the corruption.
        let files = self.db().live_files().unwrap_or_default().into_iter();
        let candidates = files.filter(|file| {
            let first = file.start_key.as_deref();
            let last = file.end_key.as_deref();
            let inside = first.is_none_or(|first| first <= stored) && last.is_none_or(|last| last >= stored);
            file.column_family_name == table_name(table) && inside
        });
        let names: Vec<String> = candidates.map(|file| file.name).collect();
        if !names.is_empty() {
            reason.push_str(&format!(", in file {}", names.join(" or ")));
        }
        Error::Corrupt { location, reason }
    }
}

/// Accumulates range checksums.
struct ChecksumBuilder<'a> {
    split: &'a Split,
    ranges: Vec<RangeChecksum>,
    first: Option<DataLocation>,
    keys: u64,
    bytes: u64,
    hasher: Sha256,
}

impl<'a> ChecksumBuilder<'a> {
    fn new(split: &'a Split) -> Self {
        Self {
            split,
            ranges: Vec::new(),
            first: None,
            keys: 0,
            bytes: 0,
            hasher: Sha256::new(),
        }
    }

    /// Adds the next key, unless the last range ends before it.
    fn push(&mut self, key: Position, value: &[u8]) -> ControlFlow<()> {
        match self.split {
            Split::Every { keys, bytes, ranges } => {
                if self.keys >= *keys || self.bytes >= *bytes {
                    self.close(key.clone());
                    if self.ranges.len() >= *ranges {
                        return ControlFlow::Break(());
                    }
                }
            }
            Split::At(ends) => {
                while let Some(end) = ends.get(self.ranges.len()).filter(|end| **end <= key) {
                    self.close(end.clone());
                }
                if self.ranges.len() >= ends.len() {
                    return ControlFlow::Break(());
                }
            }
        }
        let length = |bytes: &[u8]| (bytes.len() as u64).to_le_bytes();
        for part in [&length(&key.0), key.0.as_slice(), &length(value), value] {
            self.hasher.update(part);
        }
        self.keys += 1;
        self.bytes += (key.0.len() + value.len()) as u64;
        ControlFlow::Continue(())
    }

    /// Closes the remaining ranges.
    fn finish(&mut self) {
        match self.split {
            Split::Every { .. } => self.close(Position::end()),
            Split::At(ends) => {
                while let Some(end) = ends.get(self.ranges.len()) {
                    self.close(end.clone());
                }
            }
        }
    }

    fn close(&mut self, end: Position) {
        let hasher = std::mem::take(&mut self.hasher);
        self.ranges.push(RangeChecksum {
            end,
            keys: std::mem::take(&mut self.keys),
            bytes: std::mem::take(&mut self.bytes),
            digest: Digest::new(hasher.finalize().into()),
        });
    }

    fn build(self) -> RangeChecksums {
        RangeChecksums {
            ranges: self.ranges,
            first: self.first,
        }
    }
}

fn number(table: usize) -> u8 {
    u8::try_from(table).expect("there are only a few tables")
}
