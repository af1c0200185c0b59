//! Forced compaction, which physically removes a group's deleted data.
//!
//! A deleted record stays on disk until it is compacted, which may never happen under light write load. Compaction is therefore
//! forced after erasing entities, or a whole group whose replica moved to another node. It also evicts the group's hot records,
//! and deletes the derived files. If the erased keys are known, only the files that can hold them are rewritten.
//!
//! Invariant: a group counts as compacted only if its files were written after the deletion.

use std::collections::BTreeSet;

use covey_state::GroupId;
use rocksdb::{Range, ReadOptions, WriteBatch};

use super::erased_keys::KeyRange;
use super::layout::{self, Marker, TABLES};
use super::{Shared, StateDb, family, value_index};
use crate::error::Error;
use crate::files;

const OLDEST_SNAPSHOT: &str = "rocksdb.oldest-snapshot-sequence";

impl StateDb {
    /// The groups that were erased here and whose data may still be in files, in ascending order.
    pub fn erased_groups(&self) -> Result<Vec<GroupId>, Error> {
        // Compacting a corrupt block would stop the database. The rewrite at the next start drops it.
        if self.0.rewrite().is_requested() {
            return Ok(Vec::new());
        }
        let erased = layout::markers(&self.0.db, Marker::Erased)?;
        Ok(erased.into_iter().map(|(group, _)| group).collect())
    }

    /// Rewrites the files that hold data of an erased group. The group may since have been re-created.
    pub fn compact_erased(&self, group: GroupId) -> Result<(), Error> {
        rewrite(&self.0, group, None, whole(group)).map(drop)
    }

    /// Rewrites all files encrypted with an old data key, until `should_continue` returns false.
    pub fn reencrypt(&self, should_continue: &dyn Fn() -> bool) -> Result<(), Error> {
        let shared = &self.0;
        let groups = self.groups()?.into_iter();
        let boundaries: Vec<Vec<u8>> = groups.map(|group| layout::group_bounds(group).0).collect();
        let compact = |start: Option<&Vec<u8>>, end: Option<&Vec<u8>>| {
            let markers = shared.db.cf_handle(rocksdb::DEFAULT_COLUMN_FAMILY_NAME);
            for family in TABLES
                .iter()
                .map(|table| family(&shared.db, *table))
                .chain(markers)
            {
                shared
                    .db
                    .compact_range_cf_opt(family, start, end, &files::full_compaction_options());
            }
        };
        let encryption = &shared.config.encryption;
        encryption.reencrypt_tables(shared.db.path(), &boundaries, compact, should_continue)?;
        shared.derived.reencrypt()
    }

    /// The latest sequence number, for [`StateDb::has_view_before`].
    pub fn sequence(&self) -> u64 {
        self.0.db.latest_sequence_number()
    }

    /// Whether a view older than this sequence number is open. Data visible to it survives compaction, even if deleted.
    pub fn has_view_before(&self, sequence: u64) -> bool {
        self.0.has_view_before(sequence)
    }
}

impl Shared {
    pub(super) fn has_view_before(&self, sequence: u64) -> bool {
        let oldest = self.db.property_int_value(OLDEST_SNAPSHOT).ok().flatten();
        oldest.is_some_and(|oldest| oldest > 0 && oldest < sequence)
    }
}

/// See [`super::GroupState::compacted_through`].
pub(super) fn compacted_through(shared: &Shared, group: GroupId) -> Result<u64, Error> {
    let options = ReadOptions::default();
    let marker = layout::read_marker(&shared.db, group, Marker::Compacted, &options)?;
    let index = marker.and_then(|index| index.first_chunk().map(|index| u64::from_be_bytes(*index)));
    Ok(index.unwrap_or(0))
}

/// See [`super::GroupState::compact`]. `erasures` is the group's erasure count when its state was opened.
pub(super) fn compact(
    shared: &Shared,
    group: GroupId,
    erasures: u64,
    through: u64,
    ranges: Vec<KeyRange>,
) -> Result<u64, Error> {
    let bytes = rewrite(shared, group, Some((through, erasures)), ranges)?;
    shared.erased_keys.forget(group, through);
    Ok(bytes)
}

/// The ranges with all keys of a group and of its value index.
pub(super) fn whole(group: GroupId) -> Vec<KeyRange> {
    let (start, end) = layout::group_bounds(group);
    let mut ranges = TABLES.map(|table| (table, start.clone()..end.clone())).to_vec();
    ranges.push((value_index::TABLE, value_index::bounds(group)));
    ranges
}

fn rewrite(
    shared: &Shared,
    group: GroupId,
    compacted: Option<(u64, u64)>,
    ranges: Vec<KeyRange>,
) -> Result<u64, Error> {
    let db = &shared.db;
    let erasure_marker = || layout::read_marker(db, group, Marker::Erased, &ReadOptions::default());
    let before = erasure_marker()?;
    // The former replica's data may be in any file.
    let ranges = if before.is_some() { whole(group) } else { ranges };
    let bytes = compact_ranges(shared, group, ranges)?;
    shared.derived.purge()?;
    shared.row_feeds.notify();
    // A concurrent erasure requires another compaction.
    let _guard = shared.group_locks.acquire(group);
    let mut batch = WriteBatch::default();
    if let Some((through, erasures)) = compacted {
        shared.read_gate().check_not_erased(group, erasures)?;
        layout::put_marker(group, Marker::Compacted, &through.to_be_bytes(), &mut batch);
    }
    if before.is_some() && erasure_marker()? == before {
        layout::remove_marker(group, Marker::Erased, &mut batch);
    }
    db.write(batch).map_err(|source| shared.write_failed(source))?;
    Ok(bytes)
}

/// Rewrites a group's files, and leaves its markers unchanged. Returns the bytes written.
pub(super) fn compact_files(shared: &Shared, group: GroupId) -> Result<u64, Error> {
    compact_ranges(shared, group, whole(group))
}

/// Rewrites the files that overlap these sorted ranges of a group. Returns the size of the new files, including those of concurrent compactions.
fn compact_ranges(shared: &Shared, group: GroupId, ranges: Vec<KeyRange>) -> Result<u64, Error> {
    let db = &shared.db;
    // The WAL is shared, so its files are deleted only after every table is flushed.
    let flushed = TABLES
        .iter()
        .try_for_each(|table| db.flush_cf(family(db, *table)));
    flushed
        .and_then(|()| db.flush())
        .map_err(|source| shared.write_failed(source))?;
    shared.hot.remove_prefix(&layout::group_prefix(group));
    let live_files = || db.live_files().map_err(Error::database("list the state files"));
    let before: BTreeSet<String> = live_files()?.into_iter().map(|file| file.name).collect();
    for ranges in join_neighbors(shared, ranges).chunk_by(|one, next| one.0 == next.0) {
        shared.with_narrow_files(ranges[0].0, || {
            for (table, range) in ranges {
                let options = files::full_compaction_options();
                db.compact_range_cf_opt(family(db, *table), Some(&range.start), Some(&range.end), &options);
            }
        });
    }
    let written = live_files()?
        .into_iter()
        .filter(|file| !before.contains(&file.name));
    Ok(written.map(|file| file.size as u64).sum())
}

/// Joins the sorted ranges that may share a file, which would otherwise be rewritten for each.
fn join_neighbors(shared: &Shared, ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    let mut joined = Vec::<KeyRange>::new();
    for (table, range) in ranges {
        let is_near = |end: &[u8]| {
            if end >= range.start.as_slice() {
                return true;
            }
            let gap = [Range::new(end, &range.start)];
            let sizes = shared
                .db
                .get_approximate_sizes_cf(family(&shared.db, table), &gap);
            sizes.iter().sum::<u64>() < shared.file_bytes(table)
        };
        match joined.last_mut() {
            Some((of, last)) if *of == table && is_near(&last.end) => {
                if range.end > last.end {
                    last.end = range.end;
                }
            }
            _ => joined.push((table, range)),
        }
    }
    joined
}
