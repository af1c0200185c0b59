//! The replicated state of all groups in one RocksDB.
//!
//! A batch carries the changes of one or more log entries together with the marker of the last of them, so that state and marker
//! always agree. Batches are not synced: the log is durable, and entries whose changes are lost in a power failure are applied
//! again. Before a log is purged, [`StateDb::flush`] makes the changes of its entries durable.
//!
//! Invariants: groups share files, never keys; a view sees a single point in time; a group is never seen half-installed.

mod batch;
mod compaction;
mod control_feed;
mod cursor;
mod derived;
mod dropped;
mod erased_keys;
mod export;
mod file_sizes;
mod group;
mod group_locks;
mod hot_cache;
mod hot_reader;
mod install;
mod layout;
mod options;
mod owned_snapshot;
mod range_checksums;
mod reclaim;
mod retention;
mod rewrite;
mod row_feed;
mod scan_hints;
mod session;
mod snapshot;
mod split;
mod usage;
mod value_index;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use covey_state::{GroupId, ViewId};
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use rocksdb::{ColumnFamily, ColumnFamilyDescriptor, DB, Range};

use crate::encryption::Encryption;
use crate::error::{DataLocation, Error};
use crate::files;
use crate::footprint::{self, StoreMemory};
use crate::rewrite::Rewrite;
use crate::wal::{self, ZeroedRegion};
use control_feed::ControlFeed;
use dropped::DroppedViews;
use erased_keys::ErasedKeys;
use group_locks::GroupLocks;
use hot_cache::{HotCache, HotCacheView};
use layout::{Marker, TABLES, table_name};
use options::{database_options, table_options};
use owned_snapshot::OwnedSnapshot;
use retention::RetentionFilter;
use row_feed::RowFeeds;
use scan_hints::ScanHints;
use value_index::ValueIndexes;

pub use batch::GroupBatch;
pub use derived::DerivedFiles;
pub use export::{Export, SnapshotFile, SnapshotManifest};
pub use group::GroupState;
pub use hot_reader::HotReader;
pub use options::start_background_threads;
pub use range_checksums::{Position, RangeChecksum, RangeChecksums, Split};
pub use row_feed::{RowChange, RowFeed};
pub use session::Session;
pub use snapshot::StateSnapshot;
pub use usage::StateUsage;
pub use value_index::IndexProgress;
pub use view::GroupView;

/// The limits of a state database.
#[derive(Debug, Clone)]
pub struct StateDbConfig {
    /// Block cache size in bytes across all tables, including index and filter blocks.
    pub block_cache_bytes: usize,
    /// Size in bytes of the separate cache for records that feature reads look up most.
    pub hot_bytes: usize,
    /// Memtable size in bytes. A flush also starts when all memtables total four times this.
    pub memtable_bytes: usize,
    /// The largest file size at which a compaction starts a new file.
    pub table_file_bytes: u64,
    /// File size at which an export starts a new file.
    pub export_file_bytes: u64,
    /// Maximum number of open table files. Others are opened on demand.
    pub open_files_max: u32,
    /// Encryption at rest.
    pub encryption: Encryption,
}

impl Default for StateDbConfig {
    fn default() -> Self {
        Self {
            block_cache_bytes: 256 << 20,
            hot_bytes: 32 << 20,
            memtable_bytes: 32 << 20,
            table_file_bytes: 64 << 20,
            export_file_bytes: 64 << 20,
            open_files_max: 256,
            encryption: Encryption::default(),
        }
    }
}

/// The state database of a node. Clones share it; it closes when the last clone, group or view of it is dropped.
#[derive(Clone)]
pub struct StateDb(Arc<Shared>);

struct Shared {
    db: Arc<DB>,
    config: StateDbConfig,
    /// Staging directory for snapshot installs.
    staging: PathBuf,
    gate: RwLock<Gate>,
    group_locks: GroupLocks,
    /// Orders the steps of a group's split with its commits.
    copy_locks: GroupLocks,
    /// Counts the syncs.
    syncs: AtomicU64,
    /// The rows that compactions drop.
    expired: Arc<RetentionFilter>,
    /// The rows of replaced and deleted views, which compactions also drop.
    dropped: Arc<DroppedViews>,
    /// For each group, its deleted bytes when the size of its dropped rows was estimated, and that size.
    dropped_bytes: Mutex<BTreeMap<GroupId, (u64, u64)>>,
    erased_keys: ErasedKeys,
    value_indexes: ValueIndexes,
    /// The size of new files, for the tables that have grown.
    file_sizes: Mutex<BTreeMap<covey_state::key::Table, u64>>,
    hot: Arc<HotCache>,
    row_feeds: RowFeeds,
    derived: DerivedFiles,
    control_feed: ControlFeed,
    /// Scan hints for each group's writer.
    scan_hints: Mutex<BTreeMap<GroupId, Arc<Mutex<ScanHints>>>>,
    /// Whether a write has failed. The disk contents are then unknown until the database is reopened.
    stopped: AtomicBool,
}

impl StateDb {
    /// Opens or creates the database at `path` and finishes installs interrupted by a crash.
    pub fn open(path: &Path, config: StateDbConfig) -> Result<Self, Error> {
        let database = path.join("db");
        let staging = path.join("installing");
        Rewrite::new(&database).finish(|rewrite| rewrite::build(rewrite, &config, &staging))?;
        files::create_dir(&staging)?;
        let expired = Arc::default();
        let db = open_database(&database, &config, &expired)?;
        files::sync_dir(path)?;
        let shared = Shared::new(db, expired, config, staging);
        install::finish_interrupted(&shared)?;
        shared.fit_file_sizes();
        // Callers read these markers when opening groups. A corrupt marker means a corrupt database, so detect it here.
        layout::markers(&shared.db, Marker::Applied)?;
        Ok(Self(Arc::new(shared)))
    }

    /// The state of a group, empty if the group was never written.
    pub fn group(&self, group: GroupId) -> GroupState {
        GroupState::new(Arc::clone(&self.0), group)
    }

    /// One consistent view over all groups.
    pub fn snapshot(&self) -> StateSnapshot {
        let gate = self.0.read_gate();
        let leftovers = gate.splits.leftovers.clone();
        StateSnapshot::new(self.0.snapshot(), gate.unfinished.clone(), leftovers)
    }

    /// A feed of the changes to a view's current rows. The writer calls `notify` after each change, so it must not block.
    pub fn row_feed(&self, view: ViewId, notify: Box<dyn Fn() + Send + Sync>) -> Arc<RowFeed> {
        self.0.row_feeds.add(view, notify)
    }

    /// The files that are derived from the rows.
    pub fn derived(&self) -> &DerivedFiles {
        &self.0.derived
    }

    /// The groups that have applied anything, in ascending order.
    pub fn groups(&self) -> Result<Vec<GroupId>, Error> {
        let applied = layout::markers(&self.0.db, Marker::Applied)?;
        Ok(applied.into_iter().map(|(group, _)| group).collect())
    }

    /// The number of syncs since the database was opened.
    pub fn syncs(&self) -> u64 {
        self.0.syncs.load(Ordering::Relaxed)
    }

    /// Schedules a database rewrite for the next start. Call this after erasing a corrupt group, whose corrupt block is hidden
    /// but still on disk.
    pub fn rewrite_at_next_start(&self) -> Result<(), Error> {
        self.0.rewrite().request()
    }

    /// Stops the database because reads keep hitting a corrupt block. The next start rewrites it.
    pub fn stop_for_rewrite(&self, reason: &str) {
        self.0.rewrite().report_corruption(reason);
        self.0.stopped.store(true, Ordering::Relaxed);
    }

    /// The encryption of database files and of exported and installed snapshots.
    pub fn encryption(&self) -> &Encryption {
        &self.0.config.encryption
    }

    /// Current memory usage.
    pub fn memory(&self) -> StoreMemory {
        let tables = TABLES.iter().map(|table| family(&self.0.db, *table));
        StoreMemory {
            hot: self.0.hot.bytes(),
            ..footprint::tables_memory(&self.0.db, tables)
        }
    }

    /// Lets compactions drop expired and dropped rows. Call this periodically, since expiry follows each group's clock.
    pub fn refresh_retention(&self) -> Result<(), Error> {
        for group in self.groups()? {
            let cutoffs = self.0.view(group).retention_cutoffs()?;
            self.0.expired.update(group, cutoffs);
            self.group(group).refresh_dropped()?;
        }
        Ok(())
    }

    /// Whether a corrupt block or disk error has failed a write. All writes then fail until the database is reopened. After a
    /// corrupt block, the next start rewrites the database without the corrupt groups.
    pub fn is_stopped(&self) -> bool {
        self.0.stopped.load(Ordering::Relaxed)
    }

    /// Makes everything applied so far durable. Call it before a log is purged.
    pub fn flush(&self) -> Result<(), Error> {
        // Syncs follow the volume of the writes.
        self.0.fit_file_sizes();
        fault!("statedb::before_flush");
        self.0
            .db
            .flush_wal(true)
            .map_err(|source| self.0.write_failed(source))?;
        self.0.record_sync();
        fault!("statedb::after_flush");
        Ok(())
    }
}

impl Shared {
    /// Wraps an open database, with no installs marked as unfinished.
    fn new(db: DB, expired: Arc<RetentionFilter>, config: StateDbConfig, staging: PathBuf) -> Self {
        Self {
            db: Arc::new(db),
            hot: Arc::new(HotCache::new(config.hot_bytes)),
            row_feeds: RowFeeds::default(),
            derived: DerivedFiles::new(staging.with_file_name("derived"), config.encryption.clone()),
            control_feed: ControlFeed::default(),
            config,
            staging,
            gate: RwLock::default(),
            group_locks: GroupLocks::default(),
            copy_locks: GroupLocks::default(),
            syncs: AtomicU64::new(0),
            dropped: Arc::clone(&expired.dropped),
            dropped_bytes: Mutex::default(),
            erased_keys: ErasedKeys::default(),
            value_indexes: ValueIndexes::default(),
            file_sizes: Mutex::default(),
            expired,
            scan_hints: Mutex::default(),
            stopped: AtomicBool::new(false),
        }
    }

    /// The scan hints for a group's writer.
    fn scan_hints(&self, group: GroupId) -> Arc<Mutex<ScanHints>> {
        let mut scan_hints = self.scan_hints.lock();
        Arc::clone(scan_hints.entry(group).or_default())
    }

    /// Clears a group's scan hints after its data is replaced or erased.
    fn reset_scan_hints(&self, group: GroupId) {
        let scan_hints = self.scan_hints(group);
        scan_hints.lock().clear();
    }

    /// Records that everything written so far is durable.
    fn record_sync(&self) {
        self.syncs.fetch_add(1, Ordering::Relaxed);
    }

    /// The rewrite of this database.
    fn rewrite(&self) -> Rewrite {
        Rewrite::new(self.db.path())
    }

    /// Converts a write error and stops the database. A corrupt block found during compaction stops all groups, not just its
    /// owner.
    fn write_failed(&self, source: rocksdb::Error) -> Error {
        if source.kind() != rocksdb::ErrorKind::Corruption {
            let action = "write to the state";
            return self.stop(Error::Database { action, source });
        }
        if !self.stopped.load(Ordering::Relaxed) {
            self.rewrite().report_corruption(source.as_ref());
        }
        let path = self.db.path().to_owned();
        self.stop(Error::Corrupt {
            location: DataLocation::Database { path },
            reason: source.into_string(),
        })
    }

    /// Marks the database as stopped and logs the reason once.
    fn stop(&self, error: Error) -> Error {
        if !self.stopped.swap(true, Ordering::Relaxed) {
            tracing::error!(%error, "the state database is no longer writable");
        }
        error
    }

    fn read_gate(&self) -> RwLockReadGuard<'_, Gate> {
        self.gate.read()
    }

    fn write_gate(&self) -> RwLockWriteGuard<'_, Gate> {
        self.gate.write()
    }

    /// See [`GroupState::bytes_in_files`].
    fn bytes_in_files(&self, group: GroupId) -> u64 {
        let (start, end) = layout::group_bounds(group);
        let sizes = TABLES.iter().flat_map(|table| {
            let range = Range::new(&start, &end);
            self.db
                .get_approximate_sizes_cf(family(&self.db, *table), &[range])
        });
        sizes.sum()
    }

    /// A view of a group's current state.
    fn view(&self, group: GroupId) -> GroupView {
        let gate = self.read_gate();
        GroupView::new(self.snapshot(), group, gate.unfinished.contains(&group))
            .restricted_to(gate.splits.leftovers.get(&group).copied())
    }

    /// Takes a database snapshot, with a view of the hot records that are no newer.
    fn snapshot(&self) -> (Arc<OwnedSnapshot>, HotCacheView) {
        let cache_view = self.hot.view();
        (Arc::new(OwnedSnapshot::take(&self.db)), cache_view)
    }

    /// The number of times a group has been erased.
    fn erasures(&self, group: GroupId) -> u64 {
        self.read_gate().erasures.get(&group).copied().unwrap_or(0)
    }
}

/// Keeps views consistent while a group's data is replaced. Installs and erasures write-lock it when they start and end; new
/// views and batch writes read-lock it. A view therefore sees a complete group or fails. All groups share the lock, so it is
/// never held while waiting for the disk.
#[derive(Default)]
struct Gate {
    /// Groups with an unfinished install.
    unfinished: BTreeSet<GroupId>,
    /// Erasure count per group. A batch started before an erasure must not be written after it.
    erasures: BTreeMap<GroupId, u64>,
    splits: split::Splits,
}

impl Gate {
    /// Fails if the group has an unfinished install or was erased since the caller read `erasures`.
    fn check(&self, group: GroupId, erasures: u64) -> Result<(), Error> {
        if self.unfinished.contains(&group) {
            return Err(Error::InstallUnfinished { group });
        }
        self.check_not_erased(group, erasures)
    }

    /// Fails if the group was erased since the caller read `erasures`.
    fn check_not_erased(&self, group: GroupId, erasures: u64) -> Result<(), Error> {
        if self.erasures.get(&group).copied().unwrap_or(0) != erasures {
            return Err(Error::Erased { group });
        }
        Ok(())
    }
}

/// Opens or creates the database with all its tables.
fn open_database(
    database: &Path,
    config: &StateDbConfig,
    expired: &Arc<RetentionFilter>,
) -> Result<DB, Error> {
    files::create_dir(database)?;
    wal::check(database, &config.encryption, ZeroedRegion::Header)?;
    let tables = table_options(config);
    let families = TABLES.iter().map(|table| {
        let mut options = tables.clone();
        retention::install_filter(*table, expired, &mut options);
        ColumnFamilyDescriptor::new(table_name(*table), options)
    });
    let path = || DataLocation::Database {
        path: database.to_owned(),
    };
    let verify_wal_chain = !wal::is_missing(database)?;
    DB::open_cf_descriptors(&database_options(config, verify_wal_chain), database, families)
        .map_err(|source| Error::from_read(path, source))
}

/// The column family of a table.
fn family(db: &DB, table: covey_state::key::Table) -> &ColumnFamily {
    db.cf_handle(table_name(table)).expect("every table is open")
}
