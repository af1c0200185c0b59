//! Memory usage, as reported by RocksDB, and open file limits.

use rocksdb::{ColumnFamily, DB};

/// Bytes that a database holds in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StoreMemory {
    /// Cached data, index and filter blocks.
    pub block_cache: u64,
    /// Memtables, including those being flushed.
    pub memtables: u64,
    /// The cache of frequently read records.
    pub hot: u64,
}

const BLOCK_CACHE: &str = "rocksdb.block-cache-usage";
const MEMTABLES: &str = "rocksdb.size-all-mem-tables";

/// The memory of a database with one table.
pub(crate) fn database_memory(db: &DB) -> StoreMemory {
    let value = |name: &str| db.property_int_value(name).ok().flatten().unwrap_or(0);
    StoreMemory {
        block_cache: value(BLOCK_CACHE),
        memtables: value(MEMTABLES),
        hot: 0,
    }
}

/// The memory of tables that share one cache.
pub(crate) fn tables_memory<'a>(db: &DB, tables: impl Iterator<Item = &'a ColumnFamily>) -> StoreMemory {
    let mut usage = StoreMemory::default();
    for table in tables {
        let value = |name: &str| db.property_int_value_cf(table, name).ok().flatten().unwrap_or(0);
        usage.block_cache = usage.block_cache.max(value(BLOCK_CACHE));
        usage.memtables += value(MEMTABLES);
    }
    usage
}

/// The open file limit for RocksDB, at least 32. Below the number of files a compaction reads, RocksDB would keep reopening them.
pub(crate) fn open_files(limit: u32) -> i32 {
    i32::try_from(limit.max(32)).unwrap_or(i32::MAX)
}
