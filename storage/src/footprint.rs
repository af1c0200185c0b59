//! The memory that a RocksDB database uses, as RocksDB reports it, and the number of files that it may keep open.

use rocksdb::{ColumnFamily, DB};

/// Bytes that a database holds in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StoreMemory {
    /// Blocks of data, indexes and filters in the cache.
    pub block_cache: u64,
    /// Memtables, those that are being written out among them.
    pub memtables: u64,
    /// Single records that are read often.
    pub hot: u64,
}

const BLOCK_CACHE: &str = "rocksdb.block-cache-usage";
const MEMTABLES: &str = "rocksdb.size-all-mem-tables";

/// The memory of a database with one table.
pub(crate) fn of_database(db: &DB) -> StoreMemory {
    let value = |name: &str| db.property_int_value(name).ok().flatten().unwrap_or(0);
    StoreMemory {
        block_cache: value(BLOCK_CACHE),
        memtables: value(MEMTABLES),
        hot: 0,
    }
}

/// The memory of tables that share one cache.
pub(crate) fn of_tables<'a>(db: &DB, tables: impl Iterator<Item = &'a ColumnFamily>) -> StoreMemory {
    let mut found = StoreMemory::default();
    for table in tables {
        let value = |name: &str| db.property_int_value_cf(table, name).ok().flatten().unwrap_or(0);
        found.block_cache = found.block_cache.max(value(BLOCK_CACHE));
        found.memtables += value(MEMTABLES);
    }
    found
}

/// The limit as RocksDB takes it, at least 32: with fewer files than a compaction reads at once, it would reopen the same files
/// again and again.
pub(crate) fn open_files(wanted: u32) -> i32 {
    i32::try_from(wanted.max(32)).unwrap_or(i32::MAX)
}
