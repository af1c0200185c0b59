//! RocksDB options for the state database.

use rocksdb::{BlockBasedIndexType, BlockBasedOptions, Cache, DBRecoveryMode, Options};

use super::StateDbConfig;
use super::file_sizes::file_bytes;
use crate::{files, footprint};

/// Bloom filter bits per key, for a 1% false positive rate.
const BLOOM_BITS_PER_KEY: f64 = 10.0;
/// Fraction of a memtable used for its bloom filter: about 16 bits per key for 100-byte records.
const MEMTABLE_BLOOM_RATIO: f64 = 0.02;
/// Maximum concurrent flushes and compactions.
const BACKGROUND_JOBS_MAX: u8 = 16;
/// The number of the largest files in one compaction, which is RocksDB's default.
const COMPACTION_FILES_MAX: u64 = 25;
/// The smallest target size of level 1, which is RocksDB's default.
const LEVEL_BASE_BYTES_MIN: u64 = 256 << 20;

/// The number of concurrent flushes and compactions, and of threads per compaction out of level 0. Half of the CPUs are left for
/// requests.
fn background_threads(cpus: usize) -> (u8, u8) {
    let jobs = u8::try_from(cpus / 2)
        .unwrap_or(u8::MAX)
        .clamp(2, BACKGROUND_JOBS_MAX);
    (jobs, (jobs / 4).max(1))
}

/// Starts the flush and compaction threads that all stores of this process share. They get the calling thread's priority, unless a store has already
/// started them.
pub fn start_background_threads() {
    let (jobs, _) = background_threads(std::thread::available_parallelism().map_or(1, usize::from));
    // Without an environment, opening a store fails too.
    if let Ok(mut environment) = rocksdb::Env::new() {
        // RocksDB gives a quarter of the jobs to flushes, which have threads of their own.
        let flushes = (jobs / 4).max(1);
        environment.set_high_priority_background_threads(i32::from(flushes));
        environment.set_background_threads(i32::from(jobs - flushes));
    }
}

/// Database-wide options.
///
/// With `verify_wal_chain`, each WAL records where its predecessor ends. Otherwise RocksDB cannot detect that a WAL lost whole
/// records, and continues with the next one.
pub(super) fn database_options(config: &StateDbConfig, verify_wal_chain: bool) -> Options {
    // The binding has no setter for this option. It comes first, because the copy that is made here would not keep an environment alive.
    let mut options = Options::default()
        .get_options_from_string(format!("track_and_verify_wals={verify_wal_chain}"))
        .expect("valid RocksDB option");
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    // The end of the write-ahead log is not synced, so a power loss may leave holes in it. Recovery stops at the first hole, and
    // the entries after it are applied again from the Raft log.
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    options.set_paranoid_checks(true);
    options.set_max_total_wal_size(8 * config.memtable_bytes as u64);
    options.set_db_write_buffer_size(4 * config.memtable_bytes);
    let (jobs, subcompactions) =
        background_threads(std::thread::available_parallelism().map_or(1, usize::from));
    options.set_max_background_jobs(i32::from(jobs));
    options.set_max_subcompactions(u32::from(subcompactions));
    files::enable_incremental_sync(&mut options);
    files::limit_info_log(&mut options);
    options.set_max_open_files(footprint::open_files(config.open_files_max));
    config.encryption.apply_to(&mut options);
    options
}

/// The size of one compaction. RocksDB's default follows the size of the files at the start.
pub(super) const fn compaction_bytes_max(config: &StateDbConfig) -> u64 {
    COMPACTION_FILES_MAX * config.table_file_bytes
}

/// Level 1 grows with the memtables, so that one compaction out of level 0 does not overfill it.
pub(super) fn level_base_bytes(config: &StateDbConfig) -> u64 {
    LEVEL_BASE_BYTES_MIN.max(8 * config.memtable_bytes as u64)
}

/// Options for every table and for snapshot files, which are ingested directly.
pub(super) fn table_options(config: &StateDbConfig) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(&Cache::new_lru_cache(config.block_cache_bytes));
    blocks.set_bloom_filter(BLOOM_BITS_PER_KEY, false);
    blocks.set_whole_key_filtering(true);
    // Indexes and filters grow with the data and the cache does not, so they are kept in the cache. They are partitioned, so that
    // a lookup loads a few kilobytes of them and not those of a whole file.
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_cache_index_and_filter_blocks_with_high_priority(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    blocks.set_pin_top_level_index_and_filter(true);
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    blocks.set_partition_filters(true);
    blocks.set_format_version(5);
    let mut options = files::options_with_files_by_group();
    options.set_block_based_table_factory(&blocks);
    options.set_target_file_size_base(file_bytes(config, 0));
    options.set_max_compaction_bytes(compaction_bytes_max(config));
    files::compress_after_level0(&mut options);
    options.set_write_buffer_size(config.memtable_bytes);
    options.set_max_write_buffer_number(3);
    options.set_max_bytes_for_level_base(level_base_bytes(config));
    // Most lookups during apply miss, since they are for new events, requests and predictions.
    options.set_memtable_whole_key_filtering(true);
    options.set_memtable_prefix_bloom_ratio(MEMTABLE_BLOOM_RATIO);
    config.encryption.apply_to(&mut options);
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn background_threads_grow_with_the_cpus_up_to_a_limit() {
        let threads = [1, 4, 8, 16, 32, 1_024].map(background_threads);
        assert_eq!(threads, [(2, 1), (2, 1), (4, 1), (8, 2), (16, 4), (16, 4)]);
    }
}
