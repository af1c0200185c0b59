//! The logs of all groups in one RocksDB, written by one committer: one batch and one fsync for all waiting jobs.
//!
//! It stores opaque bytes and knows nothing of terms or votes. Jobs of a group reach the disk in the order in which
//! they were submitted, and a callback runs only when its job, and every earlier one, is synced.
//!
//! Invariants: a group's log has no gaps; an entry is readable once `append` returns; after a failed write or sync, the disk
//! contents are unknown, so nothing is written until the process restarts.

mod committer;
mod group;
mod job;
mod layout;
mod memory;
mod queue;
mod recovery;
mod rewrite;
mod sizes;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use covey_state::GroupId;
use parking_lot::Mutex;
use rocksdb::{BlockBasedOptions, Cache, DB, DBRecoveryMode, Options};

use crate::encryption::Encryption;
use crate::error::{DataLocation, Error};
use crate::files;
use crate::footprint::{self, StoreMemory};
use crate::metrics::RaftDbMetrics;
use crate::rewrite::Rewrite;
use crate::wal::{self, ZeroedRegion};
use group::GroupCell;
use queue::Queue;

pub use committer::{Committer, UnsyncedBatch};
pub use group::GroupLog;

/// Called once, on the committer thread, when a job is durable or has failed. It must not block.
pub type WriteCallback = Box<dyn FnOnce(Result<(), Error>) + Send>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// The entry's index. Indexes are contiguous.
    pub index: u64,
    /// The payload.
    pub bytes: Bytes,
}

/// Where a log begins and ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogBounds {
    /// The marker given to the last purge.
    pub purged: Option<Bytes>,
    /// The index of the first entry or, in an empty log, of the next one.
    pub first_index: u64,
    /// The last entry, if there is one.
    pub last: Option<LogEntry>,
}

/// Pending writes across all groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backlog {
    /// Bytes queued for the committer.
    pub queued_bytes: usize,
    /// Queue size above which jobs are rejected.
    pub limit_bytes: usize,
}

impl Backlog {
    /// Whether the queue is more than one-eighth full. Callers should then shed new work, so that in-flight work from this and
    /// other nodes still fits and is persisted before it times out.
    pub fn is_long(self) -> bool {
        self.queued_bytes > self.limit_bytes / 8
    }
}

/// The limits of a log database.
#[derive(Debug, Clone)]
pub struct RaftDbConfig {
    /// Maximum queued bytes. Further jobs are rejected with [`Error::Busy`].
    pub queue_bytes_max: usize,
    /// Maximum batch size; a larger job gets its own batch. At 16 MiB, a disk with 100 ms syncs still sustains 160 MiB/s.
    pub batch_bytes_max: usize,
    /// Bytes of recent entries kept in memory per group for readers, beyond those not yet written.
    pub tail_bytes_max: usize,
    /// Total limit on cached entries, divided equally among groups.
    pub tails_bytes_max: usize,
    /// Memtable size in bytes.
    pub memtable_bytes: usize,
    /// Block cache size in bytes, including index and filter blocks. A log is read back once, if at all.
    pub block_cache_bytes: usize,
    /// Maximum number of open files.
    pub open_files_max: u32,
    /// Encryption at rest.
    pub encryption: Encryption,
}

impl Default for RaftDbConfig {
    fn default() -> Self {
        Self {
            queue_bytes_max: 256 << 20,
            batch_bytes_max: 16 << 20,
            tail_bytes_max: 512 << 10,
            tails_bytes_max: 128 << 20,
            memtable_bytes: 32 << 20,
            block_cache_bytes: 16 << 20,
            open_files_max: 64,
            encryption: Encryption::default(),
        }
    }
}

/// The log database of a node. Clones share it; it closes when the last one is dropped, after all waiting jobs have been written.
#[derive(Clone)]
pub struct RaftDb(Arc<Handle>);

/// State shared by the handles and the committer.
struct Shared {
    db: DB,
    config: RaftDbConfig,
    queue: Queue,
    metrics: RaftDbMetrics,
    groups: Mutex<BTreeMap<GroupId, Arc<GroupCell>>>,
    /// Commit markers that are written with the next batch, whichever group causes it.
    committed: Mutex<BTreeMap<GroupId, Bytes>>,
    /// Bytes handed to the database since it was opened.
    written_bytes: AtomicU64,
}

impl Shared {
    fn open(path: &Path, config: RaftDbConfig) -> Result<Arc<Self>, Error> {
        Rewrite::new(path).finish(|rewrite| rewrite::build(rewrite, &config))?;
        files::create_dir(path)?;
        wal::check(path, &config.encryption, ZeroedRegion::Whole)?;
        let db = DB::open(&open_options(&config), path).map_err(|source| {
            Error::from_read(|| wal::locate_corruption(path, &config.encryption), source)
        })?;
        let groups = recovery::recover(&db, path)?;
        let queue = Queue::new(config.queue_bytes_max, config.batch_bytes_max);
        Ok(Arc::new(Self {
            db,
            config,
            queue,
            metrics: RaftDbMetrics::new(),
            groups: Mutex::new(groups),
            committed: Mutex::default(),
            written_bytes: AtomicU64::new(0),
        }))
    }

    /// Converts a write or sync error. A corrupt block found during compaction stops the database for all groups.
    fn write_failed(&self, action: &'static str, source: rocksdb::Error) -> Error {
        if source.kind() != rocksdb::ErrorKind::Corruption {
            return Error::Database { action, source };
        }
        Rewrite::new(self.db.path()).report_corruption(source.as_ref());
        Error::Corrupt {
            location: DataLocation::Database {
                path: self.db.path().to_owned(),
            },
            reason: source.into_string(),
        }
    }

    /// Bytes of recent entries that each group may keep in memory now.
    fn tail_bytes_max(&self) -> usize {
        let groups = self.groups.lock().len().max(1);
        self.config
            .tail_bytes_max
            .min(self.config.tails_bytes_max / groups)
    }
}

/// The shared part of all handles: dropping it stops the committer.
struct Handle {
    shared: Arc<Shared>,
    committer: Option<JoinHandle<()>>,
}

impl RaftDb {
    /// Opens or creates the database at `path` and verifies each log's bounds; [`GroupLog::check`] verifies the rest. Every call
    /// on a corrupt log returns the corruption error, and other groups are unaffected.
    pub fn open(path: &Path, config: RaftDbConfig) -> Result<Self, Error> {
        let shared = Shared::open(path, config)?;
        let thread_shared = Arc::clone(&shared);
        let committer = thread::Builder::new()
            .name("log-committer".to_owned())
            .spawn(move || committer::run(&thread_shared))
            .map_err(Error::file("start the committer of", path))?;
        Ok(Self(Arc::new(Handle {
            shared,
            committer: Some(committer),
        })))
    }

    /// Like [`RaftDb::open`], but without a committer thread: the caller decides through the [`Committer`] when a batch is
    /// written and when it is synced.
    pub fn open_manual(path: &Path, config: RaftDbConfig) -> Result<(Self, Committer), Error> {
        let shared = Shared::open(path, config)?;
        let committer = Committer::new(Arc::clone(&shared));
        let handle = Handle {
            shared,
            committer: None,
        };
        Ok((Self(Arc::new(handle)), committer))
    }

    /// Removes the database at `path`, which must be closed, and any leftovers from a rewrite.
    pub fn remove(path: &Path) -> Result<(), Error> {
        Rewrite::new(path).remove_all()
    }

    /// The log of a group, empty if the group was never written.
    pub fn group(&self, group: GroupId) -> GroupLog {
        let mut groups = self.0.shared.groups.lock();
        let cell = groups
            .entry(group)
            .or_insert_with(|| Arc::new(GroupCell::empty(group)));
        GroupLog::new(Arc::clone(&self.0), Arc::clone(cell))
    }

    /// The groups with stored data, including corrupt ones, in ascending order.
    pub fn groups(&self) -> Result<Vec<GroupId>, Error> {
        let groups = self.0.shared.groups.lock();
        Ok(groups
            .values()
            .filter(|cell| !cell.is_empty())
            .map(|cell| cell.group)
            .collect())
    }

    /// The approximate log size of each group, ordered by group.
    pub fn sizes(&self) -> Vec<(GroupId, u64)> {
        let groups = self.0.shared.groups.lock();
        groups.values().map(|cell| (cell.group, cell.bytes())).collect()
    }

    /// Bytes written since the database was opened. If this is unchanged, no log has grown.
    pub fn written_bytes(&self) -> u64 {
        self.0.shared.written_bytes.load(Ordering::Relaxed)
    }

    /// Deletes a group: log, vote and markers. It may be written to again immediately.
    pub fn drop_group(&self, group: GroupId, done: WriteCallback) {
        self.group(group).clear(done);
    }

    /// Schedules a database rewrite for the next start. Call this after deleting a corrupt group, whose corrupt block is hidden
    /// but still on disk.
    pub fn rewrite_at_next_start(&self) -> Result<(), Error> {
        Rewrite::new(self.0.shared.db.path()).request()
    }

    /// Rewrites all files encrypted with an old data key, until `should_continue` returns false.
    pub fn reencrypt(&self, should_continue: &dyn Fn() -> bool) -> Result<(), Error> {
        let shared = &self.0.shared;
        let groups = self.groups()?.into_iter();
        let boundaries: Vec<Vec<u8>> = groups.map(|group| layout::group_start(group).to_vec()).collect();
        let compact = |start: Option<&Vec<u8>>, end: Option<&Vec<u8>>| {
            shared
                .db
                .compact_range_opt(start, end, &files::full_compaction_options());
        };
        let encryption = &shared.config.encryption;
        encryption.reencrypt_tables(shared.db.path(), &boundaries, compact, should_continue)
    }

    /// The write or sync failure that stopped the database, if any. The disk contents are unknown until the next start. If the
    /// cause was a corrupt block, that start rewrites the database, and every call on an affected group returns the corruption
    /// error.
    pub fn failure(&self) -> Option<Error> {
        self.0.shared.queue.failure()
    }

    /// Current memory usage, excluding queued and cached entries.
    pub fn memory(&self) -> StoreMemory {
        footprint::database_memory(&self.0.shared.db)
    }

    /// Committer metrics.
    pub fn metrics(&self) -> &RaftDbMetrics {
        &self.0.shared.metrics
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.queue.close();
        let Some(committer) = self.committer.take() else {
            return;
        };
        // A callback may hold the last handle; the committer cannot join itself and exits on its own.
        if committer.thread().id() != thread::current().id() && committer.join().is_err() {
            tracing::error!("the log committer panicked");
        }
    }
}

fn open_options(config: &RaftDbConfig) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(&Cache::new_lru_cache(config.block_cache_bytes));
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    let mut options = files::options_with_files_by_group();
    options.set_block_based_table_factory(&blocks);
    options.set_max_open_files(footprint::open_files(config.open_files_max));
    options.create_if_missing(true);
    // Only the committer flushes and syncs the WAL.
    options.set_manual_wal_flush(true);
    // A crash can leave a torn final record; any other corruption fails the open. Synced entries were acknowledged, so a node
    // that lost some must not vote. `wal` has already checked for corruption that RocksDB would mistake for a torn record.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_paranoid_checks(true);
    options.set_write_buffer_size(config.memtable_bytes);
    options.set_max_write_buffer_number(4);
    options.set_max_total_wal_size(4 * config.memtable_bytes as u64);
    files::compress_after_level0(&mut options);
    options.set_max_background_jobs(2);
    // Each table spans from a log's markers to its newest entries, so a compaction rewrites the whole log. Doubling the trigger
    // halves write amplification, and a range read still touches only one or two tables.
    options.set_level_zero_file_num_compaction_trigger(8);
    files::enable_incremental_sync(&mut options);
    files::limit_info_log(&mut options);
    config.encryption.apply_to(&mut options);
    options
}
