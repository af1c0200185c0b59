//! Keeps the files of a table small in proportion to it, because a purge rewrites whole files.
//!
//! For example, a table of 1 GiB has files of 4 MiB. The number of files then stays near [`FILES`], until they have their maximum size.

use covey_state::key::Table;

use super::layout::TABLES;
use super::options::{compaction_bytes_max, level_base_bytes};
use super::{Shared, StateDbConfig, family};

/// The number of files that a table should have.
const FILES: u64 = 256;
/// Smaller files would cost more in syncs and open files than a purge saves.
const FILE_BYTES_MIN: u64 = 2 << 20;

/// A table with fewer files is rewritten as it is, because changing its options costs more.
const NARROWED_FILES_MIN: u64 = 4;

/// The size at which a compaction starts a new file, for a table with this many bytes.
pub(super) fn file_bytes(config: &StateDbConfig, table_bytes: u64) -> u64 {
    let share = (table_bytes / FILES).next_power_of_two();
    share.max(FILE_BYTES_MIN).min(config.table_file_bytes)
}

impl Shared {
    /// The size of a table's new files.
    pub(super) fn file_bytes(&self, table: Table) -> u64 {
        let sizes = self.file_sizes.lock();
        sizes.get(&table).copied().unwrap_or(file_bytes(&self.config, 0))
    }

    /// Runs compactions of a table's key ranges, so that they leave the files between those ranges alone.
    ///
    /// A flush writes distant keys into one file, and merging that rewrites every file that it spans. So it first goes to a level above
    /// the last, in parts that each span only one file of the level below.
    pub(super) fn with_narrow_files(&self, table: Table, compact: impl FnOnce()) {
        let table_bytes = self.table_bytes(table);
        let file_bytes = self.file_bytes(table);
        if table_bytes < NARROWED_FILES_MIN * file_bytes {
            return compact();
        }
        let level_base = level_base_bytes(&self.config);
        self.set_compaction_sizes(table, level_base.min(table_bytes / 2), file_bytes);
        compact();
        self.set_compaction_sizes(table, level_base, compaction_bytes_max(&self.config));
    }

    fn set_compaction_sizes(&self, table: Table, level_base_bytes: u64, compaction_bytes: u64) {
        let options = [
            ("max_bytes_for_level_base", &*level_base_bytes.to_string()),
            ("max_compaction_bytes", &*compaction_bytes.to_string()),
        ];
        if let Err(error) = self.db.set_options_cf(family(&self.db, table), &options) {
            tracing::warn!(%error, "failed to change the size of compactions");
        }
    }

    fn table_bytes(&self, table: Table) -> u64 {
        let stored = self
            .db
            .property_int_value_cf(family(&self.db, table), "rocksdb.live-sst-files-size");
        stored.ok().flatten().unwrap_or(0)
    }

    /// Lets the files of each table grow with it. They do not shrink until the next start.
    pub(super) fn fit_file_sizes(&self) {
        for table in TABLES {
            let family = family(&self.db, table);
            let bytes = file_bytes(&self.config, self.table_bytes(table));
            if bytes <= self.file_bytes(table) {
                continue;
            }
            let option = [("target_file_size_base", &*bytes.to_string())];
            match self.db.set_options_cf(family, &option) {
                Ok(()) => drop(self.file_sizes.lock().insert(table, bytes)),
                Err(error) => tracing::warn!(%error, "failed to change the size of table files"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_grow_with_their_table_up_to_a_limit() {
        let mib = [0, 1 << 30, 3 << 30, 1 << 40].map(|it| file_bytes(&StateDbConfig::default(), it) >> 20);
        assert_eq!(mib, [2, 4, 16, 64]);
    }
}
