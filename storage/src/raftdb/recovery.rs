//! Reading logs from disk; every value that is read is verified.
//!
//! Opening reads only each log's markers, first index and last entry, so restart time is independent of log size. [`check`]
//! verifies the remaining entries later, at the caller's pace.
//!
//! Voting is safe before that. A vote depends only on the previous vote and the end of the log. Both are verified here, and a log
//! with an unreadable end is immediately marked corrupt. A candidate that gets the vote therefore has everything this replica
//! ever acknowledged, even if this replica can no longer read it. A leader that hits a corrupt entry can neither send nor apply
//! it, so it stops and another replica takes over.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use covey_state::GroupId;
use rocksdb::{DB, DBRawIterator, Direction, IteratorMode, ReadOptions};

use super::LogEntry;
use super::group::GroupCell;
use super::layout::{self, Kind};
use super::memory::LogMemory;
use super::sizes::LogSegment;
use crate::checksum;
use crate::error::{DataLocation, Error};

/// Target size and maximum number of the log segments whose sizes are estimated separately.
const SEGMENT_BYTES: u64 = 4 << 20;
const SEGMENTS_MAX: u64 = 64;

/// Recovers every group from the ends of its log. Corrupt groups are kept and marked as corrupt.
pub(super) fn recover(db: &DB, path: &Path) -> Result<BTreeMap<GroupId, Arc<GroupCell>>, Error> {
    let corrupt = |reason| Error::Corrupt {
        location: DataLocation::Database {
            path: path.to_owned(),
        },
        reason,
    };
    let mut groups = BTreeMap::new();
    let mut keys = db.raw_iterator();
    keys.seek_to_first();
    while let Some(key) = keys.key() {
        let group = layout::group_of(key).ok_or_else(|| {
            corrupt(format!(
                "a key has {} bytes, not {}",
                key.len(),
                layout::KEY_BYTES
            ))
        })?;
        let memory = recover_group(db, group).unwrap_or_else(|error| {
            tracing::error!(group = %group, error = %error, "the log of the group is corrupt");
            LogMemory::corrupt(error)
        });
        groups.insert(group, Arc::new(GroupCell::new(group, memory)));
        keys.seek(layout::group_end(group));
    }
    keys.status().map_err(|error| corrupt(error.into_string()))?;
    Ok(groups)
}

fn recover_group(db: &DB, group: GroupId) -> Result<LogMemory, Error> {
    if let Some(message) = marker(db, group, Kind::Corruption)? {
        return Err(Error::Corrupt {
            location: DataLocation::Log { group },
            reason: String::from_utf8_lossy(&message).into_owned(),
        });
    }
    let purged = marker(db, group, Kind::Purged)?
        .map(|payload| split_purged(group, &payload))
        .transpose()?;
    let start = purged.as_ref().map(|(through, _)| through + 1);
    let ends = read_bounds(db, group, start.unwrap_or(0))?;
    if let (Some(start), Some((first, _))) = (start, &ends)
        && *first != start
    {
        return Err(missing(group, start, *first));
    }
    let segments = ends.as_ref().map_or_else(Vec::new, |(first, last)| {
        estimate_segments(db, group, *first, last.index)
    });
    let (first, last) = ends.map_or((0, None), |(first, last)| (first, Some(last)));
    let mut memory = LogMemory::recovered(purged, first, last, segments);
    memory.vote = marker(db, group, Kind::Vote)?;
    memory.committed = marker(db, group, Kind::Committed)?;
    memory.probation = marker(db, group, Kind::Probation)?;
    Ok(memory)
}

/// The error for an entry that is missing although a later one exists.
fn missing(group: GroupId, index: u64, found: u64) -> Error {
    Error::Corrupt {
        location: DataLocation::LogEntry { group, index },
        reason: format!("the next stored entry is {found}"),
    }
}

/// The first index at or after `start` and the last entry, or `None` if there are no entries.
fn read_bounds(db: &DB, group: GroupId, start: u64) -> Result<Option<(u64, LogEntry)>, Error> {
    let location = |index| DataLocation::LogEntry { group, index };
    let mut options = ReadOptions::default();
    // Purged entries stay on disk until a compaction, and the iterator would have to step over them.
    options.set_iterate_lower_bound(layout::entry_key(group, start));
    options.set_iterate_upper_bound(layout::entries_end(group));
    let mut entries = db.raw_iterator_opt(options);
    entries.seek_to_first();
    let Some(first) = index_at(&entries, || location(start))? else {
        return Ok(None);
    };
    // RocksDB also reads the preceding entry, so corruption there surfaces now instead of in the check.
    entries.seek_to_last();
    let Some(last) = index_at(&entries, || DataLocation::Log { group })? else {
        return Err(missing(group, first, first));
    };
    let (key, sealed) = entries.item().expect("iterator is valid");
    match checksum::unseal(key, sealed) {
        Ok(payload) => {
            let bytes = Bytes::copy_from_slice(payload);
            Ok(Some((first, LogEntry { index: last, bytes })))
        }
        Err(reason) => Err(Error::Corrupt {
            location: location(last),
            reason,
        }),
    }
}

/// The index of the iterator's current entry.
fn index_at(
    entries: &DBRawIterator<'_>,
    location: impl FnOnce() -> DataLocation,
) -> Result<Option<u64>, Error> {
    entries
        .status()
        .map_err(|source| Error::from_read(location, source))?;
    Ok(entries.key().and_then(layout::index_of))
}

/// Estimates on-disk sizes for segments with equal entry counts.
fn estimate_segments(db: &DB, group: GroupId, first: u64, last: u64) -> Vec<LogSegment> {
    let end = layout::entries_end(group);
    let total = db.get_approximate_sizes(&[rocksdb::Range::new(&layout::entry_key(group, first), &end)]);
    let parts = (total.iter().sum::<u64>() / SEGMENT_BYTES).clamp(1, SEGMENTS_MAX);
    let width = (last - first + 1).div_ceil(parts);
    let starts = (0..parts).map(|part| first + part * width);
    let starts: Vec<u64> = starts.take_while(|start| *start <= last).collect();
    let keys: Vec<_> = starts
        .iter()
        .map(|start| layout::entry_key(group, *start))
        .collect();
    let ends = keys.iter().skip(1).chain([&end]);
    let ranges: Vec<_> = keys
        .iter()
        .zip(ends)
        .map(|(start, end)| rocksdb::Range::new(start, end))
        .collect();
    let sizes = db.get_approximate_sizes(&ranges);
    let segments = starts.into_iter().zip(sizes);
    segments
        .map(|(first, bytes)| LogSegment { first, bytes })
        .collect()
}

/// Verifies the entries of a range, which must all exist, until about `bytes_max` are read. Returns the next index and the number
/// of bytes read.
pub(super) fn check(
    db: &DB,
    group: GroupId,
    range: Range<u64>,
    bytes_max: usize,
) -> Result<(u64, usize), Error> {
    let mut options = ReadOptions::default();
    // A background check must not evict other entries from the cache.
    options.fill_cache(false);
    let mut next = range.start;
    let mut bytes = 0;
    for found in entries_with(db, group, range.clone(), options) {
        let entry = found?;
        if entry.index != next {
            return Err(missing(group, next, entry.index));
        }
        next += 1;
        bytes += entry.bytes.len();
        if bytes >= bytes_max {
            return Ok((next, bytes));
        }
    }
    if next == range.end {
        Ok((next, bytes))
    } else {
        Err(missing(group, next, range.end))
    }
}

fn split_purged(group: GroupId, payload: &Bytes) -> Result<(u64, Bytes), Error> {
    match payload.first_chunk() {
        Some(through) => Ok((u64::from_be_bytes(*through), payload.slice(8..))),
        None => {
            let location = DataLocation::LogMarker {
                group,
                kind: Kind::Purged.name(),
            };
            Err(Error::Corrupt {
                location,
                reason: format!("it has {} bytes", payload.len()),
            })
        }
    }
}

fn marker(db: &DB, group: GroupId, kind: Kind) -> Result<Option<Bytes>, Error> {
    let location = || DataLocation::LogMarker {
        group,
        kind: kind.name(),
    };
    let key = layout::marker_key(group, kind);
    let Some(sealed) = db
        .get_pinned(key)
        .map_err(|source| Error::from_read(location, source))?
    else {
        return Ok(None);
    };
    match checksum::unseal(&key, &sealed) {
        Ok(payload) => Ok(Some(Bytes::copy_from_slice(payload))),
        Err(reason) => Err(Error::Corrupt {
            location: location(),
            reason,
        }),
    }
}

/// The entries of a range that are on disk, in order, each verified.
pub(super) fn entries(
    db: &DB,
    group: GroupId,
    range: Range<u64>,
) -> impl Iterator<Item = Result<LogEntry, Error>> + '_ {
    entries_with(db, group, range, ReadOptions::default())
}

fn entries_with(
    db: &DB,
    group: GroupId,
    range: Range<u64>,
    mut options: ReadOptions,
) -> impl Iterator<Item = Result<LogEntry, Error>> + '_ {
    options.set_iterate_upper_bound(layout::entry_key(group, range.end));
    let start = layout::entry_key(group, range.start);
    // Track the position for error messages.
    let mut next = range.start;
    db.iterator_opt(IteratorMode::From(&start, Direction::Forward), options)
        .map(move |item| {
            let location = |index| DataLocation::LogEntry { group, index };
            let (key, sealed) = item.map_err(|source| Error::from_read(|| location(next), source))?;
            let index = layout::index_of(&key).unwrap_or(next);
            next = index.saturating_add(1);
            match checksum::unseal(&key, &sealed) {
                Ok(payload) => Ok(LogEntry {
                    index,
                    bytes: Bytes::copy_from_slice(payload),
                }),
                Err(reason) => Err(Error::Corrupt {
                    location: location(index),
                    reason,
                }),
            }
        })
}
