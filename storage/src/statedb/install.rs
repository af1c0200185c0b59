//! Snapshot installs. A group's data is replaced atomically: a crash at any step leaves either the old or the new data.
//!
//! 1. Hard-link the files into a staging directory and verify each one.
//! 2. Write the installing marker, synced.
//! 3. Reject all reads and writes of the group from here on, and remove its keys.
//! 4. Ingest the files.
//! 5. Write the applied marker and remove the installing marker, in one batch; the group can be used again.
//! 6. Sync that, and remove the directory.
//!
//! A crash before step 2 leaves the old data, and the directory is cleaned up at open. From step 2 onward, open repeats steps 3
//! to 6, which are idempotent. If the group is erased concurrently, the install stops before its next step.
//!
//! Nothing slow happens under the gate, the lock that all groups share: it is held only to change the status of this group. The
//! files are linked, not copied, so their bytes are written once; the database never writes to a file that it was given.

use std::fs;
use std::path::Path;

use covey_state::GroupId;
use covey_state::key::Table;
use rocksdb::{CompactOptions, IngestExternalFileOptions, WriteBatch};
use serde::{Deserialize, Serialize};

use super::export::{SnapshotFile, SnapshotManifest};
use super::layout::{self, Marker, TABLES, table_name};
use super::{Shared, family, split, value_index};
use crate::error::{DataLocation, Error};
use crate::files;

/// Payload of the installing marker.
#[derive(Debug, Serialize, Deserialize)]
struct PendingInstall {
    /// The directory with the verified copies, inside the staging directory.
    directory: String,
    manifest: SnapshotManifest,
}

/// Maximum files per ingest call. All writers stall while RocksDB registers and opens each file, about a millisecond.
const INGEST_FILES_MAX: usize = 4;
/// Maximum level-0 files per table. RocksDB throttles all writers at 20.
const LEVEL0_FILES_MAX: u64 = 8;
/// The directory of the links that RocksDB takes over and then removes.
const INGEST_DIR: &str = "given";

/// See [`super::GroupState::install`].
pub(super) fn install(
    shared: &Shared,
    group: GroupId,
    erasures: u64,
    manifest: &SnapshotManifest,
    from: &Path,
) -> Result<(), Error> {
    if manifest.group != group {
        return Err(Error::WrongGroup {
            expected: group,
            found: manifest.group,
        });
    }
    let _guard = shared.group_locks.acquire(group);
    shared.dropped.forget(group);
    shared.erased_keys.forget(group, u64::MAX);
    split::discard_copy_into(shared, group)?;
    let installing = PendingInstall {
        directory: unused_directory(&shared.staging, group),
        manifest: manifest.clone(),
    };
    stage(shared, &installing, from)?;
    fault!("install::staged");
    let installed = mark(shared, &installing, erasures).and_then(|()| replace(shared, &installing, erasures));
    if matches!(installed, Err(Error::Erased { .. })) {
        // The erasure removes the marker that names these files.
        files::remove_dir(&shared.staging.join(&installing.directory))?;
    }
    installed
}

/// An earlier install may have left a directory that its marker still names, so each one gets its own.
fn unused_directory(staging: &Path, group: GroupId) -> String {
    (0u64..)
        .map(|number| format!("{group}-{number}"))
        .find(|name| !staging.join(name).exists())
        .expect("a directory holds fewer than 2^64 names")
}

fn stage(shared: &Shared, installing: &PendingInstall, from: &Path) -> Result<(), Error> {
    let directory = shared.staging.join(&installing.directory);
    files::create_dir(&directory)?;
    for file in &installing.manifest.files {
        let source = from.join(&file.name);
        let linked = files::link_synced(&source, &directory.join(&file.name), &shared.config.encryption);
        let checked = linked.and_then(|linked| check(&installing.manifest, file, &source, linked));
        if let Err(error) = checked {
            files::remove_dir(&directory)?;
            return Err(error);
        }
        fault!("install::copied_one_file");
    }
    files::sync_dir(&directory)?;
    files::sync_dir(&shared.staging)
}

fn check(
    manifest: &SnapshotManifest,
    file: &SnapshotFile,
    path: &Path,
    (bytes, sha256): (u64, covey_state::Digest),
) -> Result<(), Error> {
    let corrupt = |reason| {
        let location = DataLocation::SnapshotFile {
            group: manifest.group,
            path: path.to_owned(),
        };
        Err(Error::Corrupt { location, reason })
    };
    if !TABLES.iter().any(|table| table_name(*table) == file.table) {
        corrupt(format!("it belongs to the unknown table `{}`", file.table))
    } else if bytes != file.bytes {
        corrupt(format!("it has {bytes} bytes, the manifest says {}", file.bytes))
    } else if sha256 != file.sha256 {
        corrupt(format!(
            "its {bytes} bytes hash to {sha256}, the manifest says {}",
            file.sha256
        ))
    } else {
        Ok(())
    }
}

fn mark(shared: &Shared, installing: &PendingInstall, erasures: u64) -> Result<(), Error> {
    let payload =
        postcard::to_stdvec(installing).expect("a manifest holds only types that postcard can write");
    let mut batch = WriteBatch::default();
    layout::put_marker(
        installing.manifest.group,
        Marker::Installing,
        &payload,
        &mut batch,
    );
    {
        let gate = shared.read_gate();
        gate.check_not_erased(installing.manifest.group, erasures)?;
        write(shared, batch)?;
    }
    sync(shared)?;
    fault!("install::marked");
    Ok(())
}

fn write(shared: &Shared, batch: WriteBatch) -> Result<(), Error> {
    let written = shared.db.write(batch);
    written.map_err(|source| shared.write_failed(source))
}

/// Makes everything written so far durable.
fn sync(shared: &Shared) -> Result<(), Error> {
    let synced = shared.db.flush_wal(true);
    synced.map_err(|source| shared.write_failed(source))?;
    shared.record_sync();
    Ok(())
}

/// Steps 3 to 6, unless the group is erased first. If a step fails, reads of the group fail until the install is repeated.
fn replace(shared: &Shared, installing: &PendingInstall, erasures: u64) -> Result<(), Error> {
    let group = installing.manifest.group;
    let directory = shared.staging.join(&installing.directory);
    let mut overlapping = Vec::new();
    {
        let mut gate = shared.write_gate();
        gate.check_not_erased(group, erasures)?;
        gate.unfinished.insert(group);
    }
    // Usually the group is new on this node and has no old keys. Its files then go directly to the bottom level and need no
    // compaction.
    let mut removal = WriteBatch::default();
    for table in TABLES {
        // If corruption prevents the check, assume there are old keys.
        if erasures > 0 || layout::has_any(&shared.db, group, table).unwrap_or(true) {
            layout::remove_table(&shared.db, group, table, &mut removal);
            overlapping.push(table);
        }
    }
    {
        let indexed = shared.value_indexes.of(group);
        let mut indexed = indexed.lock();
        value_index::remove(shared, group, &mut indexed, &mut removal);
        write(shared, removal)?;
    }
    fault!("install::removed");
    for table in overlapping {
        prepare_ingest(shared, &installing.manifest, table)?;
    }
    fault!("install::flushed");
    for table in TABLES {
        ingest(shared, installing, table, erasures)?;
    }
    fault!("install::ingested");
    let mut last = WriteBatch::default();
    match &installing.manifest.applied {
        Some(applied) => layout::put_marker(group, Marker::Applied, applied, &mut last),
        None => layout::remove_marker(group, Marker::Applied, &mut last),
    }
    layout::remove_marker(group, Marker::Installing, &mut last);
    {
        let mut gate = shared.write_gate();
        gate.check_not_erased(group, erasures)?;
        split::on_replace(shared, &mut gate.splits, group, &mut last);
        write(shared, last)?;
        gate.unfinished.remove(&group);
    }
    // A crash before this sync repeats the install and discards whatever was written to the group since.
    sync(shared)?;
    fault!("install::finished");
    files::remove_dir(&directory)
}

/// Flushes a table's memtable without blocking other groups; ingesting files that overlap it would stall all writers. Before a
/// large ingest, also compacts away the group's old keys.
fn prepare_ingest(shared: &Shared, manifest: &SnapshotManifest, table: Table) -> Result<(), Error> {
    let flushed = shared.db.flush_cf(family(&shared.db, table));
    flushed.map_err(|source| shared.write_failed(source))?;
    if files_of(manifest, table).count() as u64 > LEVEL0_FILES_MAX {
        compact_group(shared, manifest.group, table);
    }
    Ok(())
}

/// Compacts the keys of a group in a table down to the lowest level, and drops the removed ones.
fn compact_group(shared: &Shared, group: GroupId, table: Table) {
    let (start, end) = layout::group_bounds(group);
    let mut options = CompactOptions::default();
    // Other compactions may run at the same time.
    options.set_exclusive_manual_compaction(false);
    let family = family(&shared.db, table);
    shared
        .db
        .compact_range_cf_opt(family, Some(start), Some(end), &options);
}

/// The number of files of a table at level 0.
fn level0_files(shared: &Shared, table: Table) -> u64 {
    let family = family(&shared.db, table);
    let count = shared
        .db
        .property_int_value_cf(family, "rocksdb.num-files-at-level0");
    count.ok().flatten().unwrap_or(0)
}

/// The names of a table's files.
fn files_of(manifest: &SnapshotManifest, table: Table) -> impl Iterator<Item = &str> {
    let of_table = move |file: &&SnapshotFile| file.table == table_name(table);
    let files = manifest.files.iter().filter(of_table);
    files.map(|file| file.name.as_str())
}

fn ingest(shared: &Shared, installing: &PendingInstall, table: Table, erasures: u64) -> Result<(), Error> {
    let directory = shared.staging.join(&installing.directory);
    // RocksDB links each file into the database and unlinks the source. A repeated install needs the staged link.
    let mut options = IngestExternalFileOptions::default();
    options.set_move_files(true);
    let names: Vec<&str> = files_of(&installing.manifest, table).collect();
    for names in names.chunks(INGEST_FILES_MAX) {
        let group = installing.manifest.group;
        shared.read_gate().check_not_erased(group, erasures)?;
        // Files stay at level 0 if a view of the old data is still open, because its removed keys could not be dropped.
        if level0_files(shared, table) > LEVEL0_FILES_MAX {
            compact_group(shared, group, table);
        }
        let ingest_dir = directory.join(INGEST_DIR);
        files::remove_dir(&ingest_dir)?;
        files::create_dir(&ingest_dir)?;
        for name in names {
            files::link(&directory.join(name), &ingest_dir.join(name))?;
        }
        let paths: Vec<_> = names.iter().map(|name| ingest_dir.join(name)).collect();
        shared
            .db
            .ingest_external_file_cf_opts(family(&shared.db, table), &options, paths)
            .map_err(|source| shared.write_failed(source))?;
    }
    if !names.is_empty() {
        fault!("install::ingested_one_table");
    }
    Ok(())
}

fn verify_staged(shared: &Shared, installing: &PendingInstall) -> Result<(), Error> {
    let directory = shared.staging.join(&installing.directory);
    installing.manifest.files.iter().try_for_each(|file| {
        let path = directory.join(&file.name);
        let found = files::digest_file(&path, &shared.config.encryption)?;
        check(&installing.manifest, file, &path, found)
    })
}

/// Repeats installs interrupted by a crash and deletes leftovers from others.
pub(super) fn finish_interrupted(shared: &Shared) -> Result<(), Error> {
    split::load(shared)?;
    for (group, payload) in layout::markers(&shared.db, Marker::Installing)? {
        let installing: PendingInstall = postcard::from_bytes(&payload).map_err(|error| Error::Corrupt {
            location: DataLocation::State {
                group,
                table: "markers",
                key: "installing marker".to_owned(),
            },
            reason: error.to_string(),
        })?;
        match verify_staged(shared, &installing) {
            Ok(()) => {
                tracing::warn!(%group, "finishing an interrupted snapshot install");
                replace(shared, &installing, shared.erasures(group))?;
            }
            // Part of the old state is gone, so the group must be rebuilt. Other groups are unaffected.
            Err(error) => {
                tracing::error!(%group, %error, "a partially installed snapshot is corrupt; erasing the group's state");
                clear(shared, group)?;
            }
        }
    }
    let leftovers = fs::read_dir(&shared.staging).map_err(Error::file("list directory", &shared.staging))?;
    for entry in leftovers {
        let entry = entry.map_err(Error::file("list directory", &shared.staging))?;
        files::remove_dir(&entry.path())?;
    }
    Ok(())
}

/// See [`super::GroupState::clear`].
pub(super) fn clear(shared: &Shared, group: GroupId) -> Result<(), Error> {
    // Do this first, to reject earlier batches and abort any running install.
    *shared.write_gate().erasures.entry(group).or_default() += 1;
    let _guard = shared.group_locks.acquire(group);
    shared.dropped.forget(group);
    shared.erased_keys.forget(group, u64::MAX);
    let mut batch = WriteBatch::default();
    layout::remove_tables(&shared.db, group, &mut batch);
    layout::remove_marker(group, Marker::Applied, &mut batch);
    layout::remove_marker(group, Marker::Installing, &mut batch);
    // A re-created replica may start with entries whose effects were erased long ago.
    layout::remove_marker(group, Marker::Compacted, &mut batch);
    layout::remove_marker(group, Marker::Reclaimed, &mut batch);
    // The sequence number distinguishes this erasure from later ones.
    let sequence = shared.db.latest_sequence_number().to_be_bytes();
    layout::put_marker(group, Marker::Erased, &sequence, &mut batch);
    {
        let indexed = shared.value_indexes.of(group);
        let mut indexed = indexed.lock();
        value_index::remove(shared, group, &mut indexed, &mut batch);
        let mut gate = shared.write_gate();
        split::on_clear(shared, &mut gate.splits, group, &mut batch);
        write(shared, batch)?;
        gate.unfinished.remove(&group);
    }
    sync(shared)
}
