//! The logs of all groups in one RocksDB, written by one committer: one batch and one fsync for all waiting jobs.
//!
//! It stores opaque bytes and knows nothing of terms or votes. Jobs of a group reach the disk in the order in which
//! they were submitted, and a callback runs only when its job, and every earlier one, is synced.
//!
//! Invariants: the log of a group has no hole; an entry is readable once `append` has returned; after a failed write
//! or sync nothing is written again until the process starts anew, because what the disk holds is then unknown.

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
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use covey_state::GroupId;
use rocksdb::{BlockBasedOptions, Cache, DB, DBRecoveryMode, Options};

use crate::encryption::Encryption;
use crate::error::{Error, Place};
use crate::files;
use crate::footprint::{self, StoreMemory};
use crate::metrics::RaftDbMetrics;
use crate::rewrite::Rewrite;
use crate::wal::{self, Unwritten};
use group::GroupCell;
use queue::Queue;

pub use committer::{Committer, Written};
pub use group::GroupLog;

/// Called once, on the committer thread, when a job is durable or has failed. It must not block.
pub type Done = Box<dyn FnOnce(Result<(), Error>) + Send>;

/// One entry of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// Its index; indexes of a log follow each other without a hole.
    pub index: u64,
    /// Its content.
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

/// The jobs that still have to be written to disk, over all groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backlog {
    /// Bytes that wait for the committer.
    pub queued_bytes: usize,
    /// The limit of these bytes, beyond which jobs are refused.
    pub limit_bytes: usize,
}

impl Backlog {
    /// Whether more than an eighth of the queue is used. New work should then be refused before it begins, so that work in
    /// progress, here and for other nodes, still finds room and is on disk before its callers time out.
    pub fn is_long(self) -> bool {
        self.queued_bytes > self.limit_bytes / 8
    }
}

/// The limits of a log database.
#[derive(Debug, Clone)]
pub struct RaftDbConfig {
    /// Bytes that may wait for the committer; beyond them jobs are refused as [`Error::Busy`].
    pub queue_bytes_max: usize,
    /// Bytes that the committer takes into one batch; a larger job gets a batch of its own. 16 MiB: a disk that takes
    /// 100 ms for a sync still takes 160 MiB a second.
    pub batch_bytes_max: usize,
    /// Bytes of recent entries kept in memory per group for readers, beyond those not yet written.
    pub tail_bytes_max: usize,
    /// The same over all groups: with many groups each keeps an equal part of this.
    pub tails_bytes_max: usize,
    /// Bytes of a memtable.
    pub memtable_bytes: usize,
    /// Bytes of blocks kept in memory, those of indexes and filters among them: a log is read back once, if at all.
    pub block_cache_bytes: usize,
    /// Files that are open at one time.
    pub open_files_max: u32,
    /// How the files are written.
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

/// What the handles and the committer share.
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
        Rewrite::of(path).finish(|rewrite| rewrite::make(rewrite, &config))?;
        files::create_dir(path)?;
        wal::check(path, &config.encryption, Unwritten::Whole)?;
        let db = DB::open(&open_options(&config), path)
            .map_err(|source| Error::reading(|| wal::damaged_place(path, &config.encryption), source))?;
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

    /// The error of a failed write or sync. A damaged block that RocksDB has met in a compaction stops the database for all
    /// groups.
    fn write_failed(&self, action: &'static str, source: rocksdb::Error) -> Error {
        if source.kind() != rocksdb::ErrorKind::Corruption {
            return Error::Database { action, source };
        }
        Rewrite::of(self.db.path()).stopped(source.as_ref());
        Error::Corrupt {
            place: Place::Database {
                path: self.db.path().to_owned(),
            },
            reason: source.into_string(),
        }
    }

    /// Bytes of recent entries that each group may keep in memory now.
    fn tail_bytes_max(&self) -> usize {
        let groups = lock(&self.groups).len().max(1);
        self.config
            .tail_bytes_max
            .min(self.config.tails_bytes_max / groups)
    }
}

/// The shared part of all handles: dropping it ends the committer.
struct Handle {
    shared: Arc<Shared>,
    committer: Option<JoinHandle<()>>,
}

impl RaftDb {
    /// Opens or makes the database at `path` and verifies where each log in it begins and ends; see [`GroupLog::check`] for
    /// the rest. A group whose log is found damaged answers every call with that damage, the others work.
    pub fn open(path: &Path, config: RaftDbConfig) -> Result<Self, Error> {
        let shared = Shared::open(path, config)?;
        let theirs = Arc::clone(&shared);
        let committer = thread::Builder::new()
            .name("log-committer".to_owned())
            .spawn(move || committer::run(&theirs))
            .map_err(Error::file("start the committer of", path))?;
        Ok(Self(Arc::new(Handle {
            shared,
            committer: Some(committer),
        })))
    }

    /// Like [`RaftDb::open`], but without a committer thread: the caller decides through the [`Committer`] when a batch is
    /// written and when it is synced.
    pub fn open_by_hand(path: &Path, config: RaftDbConfig) -> Result<(Self, Committer), Error> {
        let shared = Shared::open(path, config)?;
        let committer = Committer::new(Arc::clone(&shared));
        let handle = Handle {
            shared,
            committer: None,
        };
        Ok((Self(Arc::new(handle)), committer))
    }

    /// Removes the database at `path`, which must not be open, with all that a rewrite may have left beside it.
    pub fn remove(path: &Path) -> Result<(), Error> {
        Rewrite::of(path).remove_all()
    }

    /// The log of a group, empty if the group was never written.
    pub fn group(&self, group: GroupId) -> GroupLog {
        let mut groups = lock(&self.0.shared.groups);
        let cell = groups
            .entry(group)
            .or_insert_with(|| Arc::new(GroupCell::blank(group)));
        GroupLog::new(Arc::clone(&self.0), Arc::clone(cell))
    }

    /// The groups that have anything stored, damaged ones too, in ascending order.
    pub fn groups(&self) -> Result<Vec<GroupId>, Error> {
        let groups = lock(&self.0.shared.groups);
        Ok(groups
            .values()
            .filter(|cell| !cell.is_blank())
            .map(|cell| cell.group)
            .collect())
    }

    /// The approximate size of the entries of each group, in ascending order of the groups.
    pub fn sizes(&self) -> Vec<(GroupId, u64)> {
        let groups = lock(&self.0.shared.groups);
        groups.values().map(|cell| (cell.group, cell.bytes())).collect()
    }

    /// Bytes written since the database was opened: while this stands still, no log grows.
    pub fn written_bytes(&self) -> u64 {
        self.0.shared.written_bytes.load(Ordering::Relaxed)
    }

    /// Deletes a group: log, vote and markers. It may be written to again at once.
    pub fn drop_group(&self, group: GroupId, done: Done) {
        self.group(group).forget(done);
    }

    /// Requests a rewrite of the database at the next start. Call it after deleting a damaged group: its damaged block is not
    /// visible then, but still in a file.
    pub fn rewrite_at_next_start(&self) -> Result<(), Error> {
        Rewrite::of(self.0.shared.db.path()).request()
    }

    /// Writes all files anew that are encrypted with an older data key than new ones are, as long as `goes_on` says so.
    pub fn renew_keys(&self, goes_on: &dyn Fn() -> bool) -> Result<(), Error> {
        let shared = &self.0.shared;
        let groups = self.groups()?.into_iter();
        let cuts: Vec<Vec<u8>> = groups.map(|group| layout::group_start(group).to_vec()).collect();
        let compact = |start: Option<&Vec<u8>>, end: Option<&Vec<u8>>| {
            shared.db.compact_range_opt(start, end, &files::rewriting());
        };
        let encryption = &shared.config.encryption;
        encryption.renew_tables(shared.db.path(), &cuts, compact, goes_on)
    }

    /// The failure that has stopped the database, if there is one: a write or a sync has failed, and what the disk holds is
    /// unknown until the next start. If a damaged block was the reason, that start rewrites the database; damaged groups then
    /// answer every call with their damage.
    pub fn failure(&self) -> Option<Error> {
        self.0.shared.queue.failure()
    }

    /// What the database holds in memory now, without the entries that wait or are kept for readers.
    pub fn memory(&self) -> StoreMemory {
        footprint::of_database(&self.0.shared.db)
    }

    /// What the committer measures.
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
        // A callback may hold the last handle; the committer cannot wait for itself and ends on its own.
        if committer.thread().id() != thread::current().id() && committer.join().is_err() {
            tracing::error!("the log committer panicked");
        }
    }
}

/// Locks, also after a panic elsewhere: everything behind these locks is consistent between statements.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn open_options(config: &RaftDbConfig) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(&Cache::new_lru_cache(config.block_cache_bytes));
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    let mut options = Options::default();
    options.set_block_based_table_factory(&blocks);
    options.set_max_open_files(footprint::open_files(config.open_files_max));
    options.create_if_missing(true);
    // The committer alone decides when the WAL goes to the file and to the disk.
    options.set_manual_wal_flush(true);
    // An unfinished record at the very end is the effect of a crash; with any other damage the database does not open. Synced
    // entries were acknowledged, so a node that has lost some of them must not vote. `wal` has already checked for damage that
    // RocksDB would mistake for an unfinished record.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_paranoid_checks(true);
    options.set_write_buffer_size(config.memtable_bytes);
    options.set_max_write_buffer_number(4);
    options.set_max_total_wal_size(4 * config.memtable_bytes as u64);
    files::compress_settled(&mut options);
    options.set_max_background_jobs(2);
    // Each table of a log begins with its markers and ends with its newest entries, so a compaction writes all of that log anew.
    // Twice as many tables at once halve what is written, and a reader of a range finds it in one or two of them.
    options.set_level_zero_file_num_compaction_trigger(8);
    files::write_steadily(&mut options);
    options.set_keep_log_file_num(4);
    config.encryption.apply_to(&mut options);
    options
}
