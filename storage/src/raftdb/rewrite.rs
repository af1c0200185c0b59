//! Rewrites the log database to get rid of a corrupt block. Intact groups are copied. A corrupt group keeps only a corruption
//! marker, so that it is not mistaken for a group that never voted.

use covey_state::GroupId;
use rocksdb::{DB, ReadOptions, WriteBatch};

use super::group::GroupCell;
use super::layout::{self, Kind};
use super::{RaftDbConfig, open_options, recovery};
use crate::checksum;
use crate::error::Error;
use crate::rewrite::Rewrite;
use crate::wal::{self, ZeroedRegion};

/// Builds the new database.
pub(super) fn build(rewrite: &Rewrite, config: &RaftDbConfig) -> Result<(), Error> {
    let current = &rewrite.current;
    wal::check(current, &config.encryption, ZeroedRegion::Whole)?;
    let read_error =
        |source| Error::from_read(|| wal::locate_corruption(current, &config.encryption), source);
    // A read-only database runs no compactions, which would fail on the corrupt block.
    let old = DB::open_for_read_only(&open_options(config), current, false).map_err(read_error)?;
    let new = DB::open(&open_options(config), &rewrite.new).map_err(Error::database("create the new log"))?;
    for (group, cell) in recovery::recover(&old, current)? {
        match cell.corruption().or_else(|| find_corruption(&old, &cell)) {
            None => copy(&old, &new, group, config.batch_bytes_max)?,
            Some(corruption) => {
                let key = layout::marker_key(group, Kind::Corruption);
                let message = corruption.to_string().into_bytes();
                new.put(key, checksum::seal(&key, message))
                    .map_err(Error::database("write to the new log"))?;
            }
        }
    }
    new.flush_wal(true).map_err(Error::database("sync the new log"))
}

/// Checks the entries between the ends of a log for corruption.
fn find_corruption(old: &DB, cell: &GroupCell) -> Option<Error> {
    let range = cell.entries_on_disk()?;
    recovery::check(old, cell.group, range, usize::MAX).err()
}

/// Copies all data of a verified group.
fn copy(old: &DB, new: &DB, group: GroupId, batch_bytes_max: usize) -> Result<(), Error> {
    let write = |batch: &mut WriteBatch| {
        let written = new.write(std::mem::take(batch));
        written.map_err(Error::database("write to the new log"))
    };
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound(layout::group_end(group));
    let mut iterator = old.raw_iterator_opt(options);
    iterator.seek(layout::group_start(group));
    let mut batch = WriteBatch::default();
    while let Some((key, value)) = iterator.item() {
        batch.put(key, value);
        if batch.size_in_bytes() >= batch_bytes_max {
            write(&mut batch)?;
        }
        iterator.next();
    }
    iterator.status().map_err(Error::database("read the old log"))?;
    write(&mut batch)
}
