//! Checks write-ahead logs before opening a database, for corruption that RocksDB does not report.
//!
//! RocksDB treats a record that extends past the end of the file as a torn write, and silently drops it and everything after it.
//! A bit flip in the length looks the same, but the checksum still matches the original length. A node that acknowledged such a
//! record must not continue without it. A bit flip in the type can make a record look like it is from a recycled file, which
//! RocksDB 11.8 rereads indefinitely. Covey never recycles files.
//!
//! The check needs no extra data on disk: the files are read once more when a node starts.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use crate::encryption::{self, Encryption, OpenFile};
use crate::error::{DataLocation, Error};

/// WAL block size.
const BLOCK_BYTES: usize = 32 << 10;
/// Checksum, length and type of a record.
const HEADER_BYTES: usize = 7;
/// The types of records in recycled files.
const RECYCLED: [u8; 6] = [5, 6, 7, 8, 11, 131];
/// RocksDB rotates its checksums and adds this, so that checksums of checksums do not become trivial.
const MASK_DELTA: u32 = 0xa282_ead8;

/// How much of a WAL is zero if power was lost before its encryption header reached the disk. Plaintext WALs have no header, and
/// RocksDB ignores their unwritten parts.
#[derive(Clone, Copy)]
pub(crate) enum ZeroedRegion {
    /// All of it: the log was never synced, or its header would be there.
    Whole,
    /// At least the header: the log is not synced while it is written, and what follows may be there.
    Header,
}

/// Checks every WAL of a database, and truncates those that lost their header in a power failure.
pub(crate) fn check(directory: &Path, encryption: &Encryption, unwritten: ZeroedRegion) -> Result<(), Error> {
    // RocksDB misreports a corrupt header in this file as options incompatible with the file system.
    let current = directory.join("CURRENT");
    if current.exists() {
        open(&current, encryption, |path| DataLocation::Database { path })?;
    }
    for path in logs(directory)? {
        if encryption.is_enabled() && is_unwritten(&path, unwritten).map_err(Error::file("read", &path))? {
            let emptied = File::create(&path).and_then(|file| file.sync_all());
            emptied.map_err(Error::file("truncate", &path))?;
        }
        check_file(&path, encryption, check_block)?;
    }
    Ok(())
}

/// Whether a database exists without a WAL, as after a crash during creation. RocksDB cannot open such a database with WAL chain
/// verification enabled.
pub(crate) fn is_missing(directory: &Path) -> Result<bool, Error> {
    Ok(directory.join("CURRENT").exists() && logs(directory)?.is_empty())
}

fn is_unwritten(path: &Path, unwritten: ZeroedRegion) -> io::Result<bool> {
    let file = File::open(path)?;
    let length = file.metadata()?.len();
    let mut reader = file.take(match unwritten {
        ZeroedRegion::Whole => length,
        ZeroedRegion::Header => encryption::HEADER_BYTES as u64,
    });
    let mut block = Vec::with_capacity(BLOCK_BYTES);
    while read_block(&mut reader, &mut block)? > 0 {
        if block.iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
        block.clear();
    }
    Ok(length > 0)
}

/// The write-ahead logs in the directory of a database.
fn logs(directory: &Path) -> Result<Vec<PathBuf>, Error> {
    let files = fs::read_dir(directory).map_err(Error::file("list directory", directory))?;
    let paths = files.map(|file| Ok(file.map_err(Error::file("list directory", directory))?.path()));
    let is_log = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "log");
    paths
        .filter(|path| path.as_ref().is_ok_and(is_log) || path.is_err())
        .collect()
}

/// Locates the corruption in a database that failed to open, since RocksDB names no file. Returns a WAL position, or else the
/// whole database.
pub(crate) fn locate_corruption(directory: &Path, encryption: &Encryption) -> DataLocation {
    let logs = logs(directory).unwrap_or_default().into_iter();
    let locations = logs.filter_map(|path| match check_file(&path, encryption, verify_checksums) {
        Err(Error::Corrupt { location, .. }) => Some(location),
        _ => None,
    });
    let database = || DataLocation::Database {
        path: directory.to_owned(),
    };
    locations
        .min_by_key(DataLocation::to_string)
        .unwrap_or_else(database)
}

/// Checks a block. The error holds the offset and reason.
type Check = fn(&[u8]) -> Result<(), (usize, String)>;

fn check_file(path: &Path, encryption: &Encryption, check: Check) -> Result<(), Error> {
    let mut file = open(path, encryption, |path| DataLocation::WriteAheadLog {
        path,
        offset: 0,
    })?;
    let mut block = Vec::with_capacity(BLOCK_BYTES);
    let mut offset = 0;
    loop {
        block.clear();
        let read = read_block(&mut file, &mut block).map_err(Error::file("read", path))?;
        if let Err((at, reason)) = check(&block) {
            let path = path.to_owned();
            let offset = offset + at as u64;
            let location = DataLocation::WriteAheadLog { path, offset };
            return Err(Error::Corrupt { location, reason });
        }
        if read < BLOCK_BYTES {
            return Ok(());
        }
        offset += BLOCK_BYTES as u64;
    }
}

/// Opens a file, using `location` to report a corrupt header.
fn open(
    path: &Path,
    encryption: &Encryption,
    location: impl FnOnce(PathBuf) -> DataLocation,
) -> Result<OpenFile, Error> {
    encryption.open(path, 0).map_err(|error| match error.kind() {
        ErrorKind::InvalidData => Error::Corrupt {
            location: location(path.to_owned()),
            reason: error.to_string(),
        },
        _ => Error::file("open", path)(error),
    })
}

fn read_block(file: &mut impl Read, block: &mut Vec<u8>) -> io::Result<usize> {
    file.take(BLOCK_BYTES as u64).read_to_end(block)
}

/// Checks a block for corruption that RocksDB would ignore. The error has the offset and the reason.
fn check_block(block: &[u8]) -> Result<(), (usize, String)> {
    let mut at = 0;
    while let Some((header, rest)) = block[at..].split_first_chunk::<HEADER_BYTES>() {
        let [c0, c1, c2, c3, low, high, kind] = *header;
        let length = u16::from_le_bytes([low, high]);
        if RECYCLED.contains(&kind) {
            return Err((at, format!("a record is of type {kind}, which is never written")));
        }
        // Space that was never written.
        if kind == 0 && length == 0 {
            return Ok(());
        }
        if usize::from(length) > rest.len() {
            // RocksDB ignores such a record only at the end of the file.
            let last = block.len() < BLOCK_BYTES;
            let stored_checksum = unmask(u32::from_le_bytes([c0, c1, c2, c3]));
            return match recover_length(&block[at + 6..], length, stored_checksum) {
                Some(actual) if last => Err((
                    at,
                    format!("a record is {actual} bytes long but its header says {length}"),
                )),
                _ => Ok(()),
            };
        }
        at += HEADER_BYTES + usize::from(length);
    }
    Ok(())
}

/// Verifies the checksum of every complete record in a block.
fn verify_checksums(block: &[u8]) -> Result<(), (usize, String)> {
    let mut at = 0;
    while let Some((header, rest)) = block[at..].split_first_chunk::<HEADER_BYTES>() {
        let [c0, c1, c2, c3, low, high, kind] = *header;
        let length = usize::from(u16::from_le_bytes([low, high]));
        if kind == 0 && length == 0 {
            return Ok(());
        }
        // Records never cross a block boundary, and only the last one in the file may be truncated.
        if length > rest.len() && block.len() < BLOCK_BYTES {
            return Ok(());
        }
        let end = at + HEADER_BYTES + length;
        let stored_checksum = unmask(u32::from_le_bytes([c0, c1, c2, c3]));
        let is_valid = block
            .get(at + 6..end)
            .is_some_and(|from_type| crc32c::crc32c(from_type) == stored_checksum);
        if !is_valid {
            return Err((at, "record checksum mismatch".to_owned()));
        }
        at = end;
    }
    Ok(())
}

/// Finds a length that differs by one bit and makes the checksum match.
fn recover_length(from_type: &[u8], length: u16, checksum: u32) -> Option<u16> {
    let candidates = (0..u16::BITS).map(|bit| length ^ (1 << bit));
    candidates
        .filter(|length| usize::from(*length) < from_type.len())
        .find(|length| crc32c::crc32c(&from_type[..=usize::from(*length)]) == checksum)
}

fn unmask(masked: u32) -> u32 {
    masked.wrapping_sub(MASK_DELTA).rotate_left(15)
}
