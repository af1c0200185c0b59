//! Durable file operations: once a function returns, its effect survives power loss.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;

use covey_state::Digest;
use sha2::Digest as _;

use crate::encryption::Encryption;
use crate::error::Error;

const COPY_BUFFER_BYTES: usize = 256 << 10;

/// RocksDB syncs tables in increments of this size. Syncing a whole table at once would delay log syncs.
const BYTES_PER_SYNC: u64 = 1 << 20;

/// Configures a database to sync tables incrementally as it writes them.
pub(crate) fn enable_incremental_sync(options: &mut rocksdb::Options) {
    options.set_bytes_per_sync(BYTES_PER_SYNC);
}

/// Bounds RocksDB's own log, which grows with every flush and compaction.
pub(crate) fn limit_info_log(options: &mut rocksdb::Options) {
    options.set_max_log_file_size(1 << 20);
    options.set_keep_log_file_num(4);
}

/// Compresses tables from the first compaction onward. Data in the newest tables is soon deleted or rewritten.
pub(crate) fn compress_after_level0(options: &mut rocksdb::Options) {
    use rocksdb::DBCompressionType::{Lz4, None};
    // The last entry applies to all deeper levels and to files built for ingestion.
    options.set_compression_per_level(&[None, Lz4]);
}

/// Options whose compactions end a file with each group, so that a purge leaves the other groups' files as they are.
///
/// The binding has no setter for this. Call it first, because the copy that is made here would not keep an environment alive.
pub(crate) fn options_with_files_by_group() -> rocksdb::Options {
    let partitioner = "sst_partitioner_factory={id=SstPartitionerFixedPrefixFactory;length=8}";
    let options = rocksdb::Options::default().get_options_from_string(partitioner);
    options.expect("valid RocksDB option")
}

/// Compaction options that physically remove all deleted data in a range.
pub(crate) fn full_compaction_options() -> rocksdb::CompactOptions {
    let mut options = rocksdb::CompactOptions::default();
    // Let other compactions run so that other groups' writes do not stall.
    options.set_exclusive_manual_compaction(false);
    // Otherwise a bottommost file with no overlap would be skipped.
    options.set_bottommost_level_compaction(rocksdb::BottommostLevelCompaction::ForceOptimized);
    options
}

/// Creates the directory and its parents, for their owner only and durably: a synced file is of no use if its directory is lost.
pub(crate) fn create_dir(path: &Path) -> Result<(), Error> {
    let missing: Vec<&Path> = path.ancestors().take_while(|dir| !dir.exists()).collect();
    covey_private::create_dir(path).map_err(Error::file("create directory", path))?;
    for parent in missing.into_iter().filter_map(Path::parent) {
        let is_cwd = parent.as_os_str().is_empty();
        sync_dir(if is_cwd { Path::new(".") } else { parent })?;
    }
    Ok(())
}

/// Makes a directory's entries durable.
pub(crate) fn sync_dir(path: &Path) -> Result<(), Error> {
    File::open(path)
        .and_then(|dir| dir.sync_all())
        .map_err(Error::file("sync directory", path))
}

/// Removes a directory recursively. A missing directory is not an error.
pub(crate) fn remove_dir(path: &Path) -> Result<(), Error> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(Error::file("remove directory", path)(error))
        }
        _ => Ok(()),
    }
}

/// Replaces a file atomically with one for its owner only: a crash leaves either the old or the new contents.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    let temp_path = path.with_extension("unfinished");
    let written = covey_private::create_file(&temp_path).and_then(|mut file| {
        file.write_all(bytes)?;
        file.sync_all()
    });
    written.map_err(Error::file("write", &temp_path))?;
    fs::rename(&temp_path, path).map_err(Error::file("rename to", path))?;
    path.parent().map_or(Ok(()), sync_dir)
}

/// The length and digest of a file's contents.
pub(crate) fn digest_file(path: &Path, encryption: &Encryption) -> Result<(u64, Digest), Error> {
    let source = encryption.open(path, 0).map_err(Error::file("open", path))?;
    copy_and_hash(source, std::io::sink()).map_err(Error::file("read", path))
}

/// Hard-links a file, falling back to a durable copy if hard links are not supported.
pub(crate) fn link(from: &Path, to: &Path) -> Result<(), Error> {
    if fs::hard_link(from, to).is_ok() {
        return Ok(());
    }
    fs::copy(from, to).map_err(Error::file("copy", from))?;
    let copied = File::open(to).and_then(|copy| copy.sync_all());
    copied.map_err(Error::file("sync", to))
}

/// Like [`link`], and makes the file durable under both names. Returns the length and digest of its contents.
pub(crate) fn link_synced(from: &Path, to: &Path, encryption: &Encryption) -> Result<(u64, Digest), Error> {
    link(from, to)?;
    let synced = File::open(to).and_then(|file| file.sync_all());
    synced.map_err(Error::file("sync", to))?;
    digest_file(to, encryption)
}

fn copy_and_hash(mut source: impl Read, mut target: impl Write) -> std::io::Result<(u64, Digest)> {
    let mut hasher = sha2::Sha256::new();
    let mut buffer = vec![0; COPY_BUFFER_BYTES];
    let mut length = 0;
    loop {
        let count = source.read(&mut buffer)?;
        if count == 0 {
            return Ok((length, Digest::new(hasher.finalize().into())));
        }
        hasher.update(&buffer[..count]);
        target.write_all(&buffer[..count])?;
        length += count as u64;
    }
}
