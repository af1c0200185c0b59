//! Checks of the write-ahead logs of RocksDB, before a database is opened, for damage that RocksDB does not report.
//!
//! RocksDB takes a record whose length reaches beyond the end of the file for torn by a crash, and silently drops it and what
//! follows. A flipped bit in a length looks the same, but then the checksum still fits the original length. A node that has
//! acknowledged such a record must not go on without it. And a flipped bit in the type of a record can make it look like one of a
//! recycled file, which RocksDB 11.8 tries to read again for ever; no file here is recycled.
//!
//! The check needs no extra data on disk: the files are read once more when a node starts.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use crate::encryption::{self, Encryption, OpenFile};
use crate::error::{Error, Place};

/// The records of a file are cut into blocks of this size.
const BLOCK_BYTES: usize = 32 << 10;
/// Checksum, length and type of a record.
const HEADER_BYTES: usize = 7;
/// The types of records in recycled files.
const RECYCLED: [u8; 6] = [5, 6, 7, 8, 11, 131];
/// RocksDB rotates its checksums and adds this, so that checksums of checksums do not become trivial.
const MASK_DELTA: u32 = 0xa282_ead8;

/// How much of a log is zero if a power loss came before its header was on the disk. Plain logs have no header, and RocksDB by itself
/// ignores what was not written of them.
#[derive(Clone, Copy)]
pub(crate) enum Unwritten {
    /// All of it: the log was never synced, or its header would be there.
    Whole,
    /// At least the header: the log is not synced while it is written, and what follows may be there.
    Header,
}

/// Checks every write-ahead log in the directory of a database, and empties those whose header a power loss has taken.
pub(crate) fn check(directory: &Path, encryption: &Encryption, unwritten: Unwritten) -> Result<(), Error> {
    // RocksDB takes a damaged header of this file for options that do not fit the file system.
    let current = directory.join("CURRENT");
    if current.exists() {
        open(&current, encryption, |path| Place::Database { path })?;
    }
    for path in logs(directory)? {
        if encryption.is_on() && is_unwritten(&path, unwritten).map_err(Error::file("read", &path))? {
            let emptied = File::create(&path).and_then(|file| file.sync_all());
            emptied.map_err(Error::file("empty", &path))?;
        }
        check_file(&path, encryption, check_block)?;
    }
    Ok(())
}

/// Whether a database exists and has no write-ahead log, as after a crash while it was made. RocksDB refuses to open such a database
/// if it is to verify that its logs follow each other.
pub(crate) fn has_none(directory: &Path) -> Result<bool, Error> {
    Ok(directory.join("CURRENT").exists() && logs(directory)?.is_empty())
}

fn is_unwritten(path: &Path, unwritten: Unwritten) -> io::Result<bool> {
    let file = File::open(path)?;
    let length = file.metadata()?.len();
    let mut looked_at = file.take(match unwritten {
        Unwritten::Whole => length,
        Unwritten::Header => encryption::HEADER_BYTES as u64,
    });
    let mut block = Vec::with_capacity(BLOCK_BYTES);
    while take_block(&mut looked_at, &mut block)? > 0 {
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
    let is_log = |path: &PathBuf| path.extension().is_some_and(|ending| ending == "log");
    paths
        .filter(|path| path.as_ref().is_ok_and(is_log) || path.is_err())
        .collect()
}

/// The damaged place in a database that refused to open: in one of its write-ahead logs, or else the database as a whole. RocksDB
/// names no file.
pub(crate) fn damaged_place(directory: &Path, encryption: &Encryption) -> Place {
    let logs = logs(directory).unwrap_or_default().into_iter();
    let found = logs.filter_map(|path| match check_file(&path, encryption, check_sums) {
        Err(Error::Corrupt { place, .. }) => Some(place),
        _ => None,
    });
    let database = || Place::Database {
        path: directory.to_owned(),
    };
    found.min_by_key(Place::to_string).unwrap_or_else(database)
}

/// What is wrong in a block, and where.
type Check = fn(&[u8]) -> Result<(), (usize, String)>;

fn check_file(path: &Path, encryption: &Encryption, check: Check) -> Result<(), Error> {
    let mut file = open(path, encryption, |path| Place::WriteAheadLog { path, offset: 0 })?;
    let mut block = Vec::with_capacity(BLOCK_BYTES);
    let mut offset = 0;
    loop {
        block.clear();
        let read = take_block(&mut file, &mut block).map_err(Error::file("read", path))?;
        if let Err((at, reason)) = check(&block) {
            let (path, offset) = (path.to_owned(), offset + at as u64);
            let place = Place::WriteAheadLog { path, offset };
            return Err(Error::Corrupt { place, reason });
        }
        if read < BLOCK_BYTES {
            return Ok(());
        }
        offset += BLOCK_BYTES as u64;
    }
}

/// Opens a file. If its header is damaged, `place` names it.
fn open(
    path: &Path,
    encryption: &Encryption,
    place: impl FnOnce(PathBuf) -> Place,
) -> Result<OpenFile, Error> {
    encryption.open(path, 0).map_err(|error| match error.kind() {
        ErrorKind::InvalidData => Error::Corrupt {
            place: place(path.to_owned()),
            reason: error.to_string(),
        },
        _ => Error::file("open", path)(error),
    })
}

fn take_block(file: &mut impl Read, block: &mut Vec<u8>) -> io::Result<usize> {
    file.take(BLOCK_BYTES as u64).read_to_end(block)
}

/// Checks a block for damage that RocksDB would ignore. The error has the offset and the reason.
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
            let written = unmask(u32::from_le_bytes([c0, c1, c2, c3]));
            return match unflipped(&block[at + 6..], length, written).filter(|_| last) {
                Some(fits) => Err((at, format!("a record is {fits} bytes long and says {length}"))),
                None => Ok(()),
            };
        }
        at += HEADER_BYTES + usize::from(length);
    }
    Ok(())
}

/// Checks that the checksum of every whole record in a block fits.
fn check_sums(block: &[u8]) -> Result<(), (usize, String)> {
    let mut at = 0;
    while let Some((header, rest)) = block[at..].split_first_chunk::<HEADER_BYTES>() {
        let [c0, c1, c2, c3, low, high, kind] = *header;
        let length = usize::from(u16::from_le_bytes([low, high]));
        if kind == 0 && length == 0 {
            return Ok(());
        }
        // Records end with their block; only at the end of the file may one be cut short.
        if length > rest.len() && block.len() < BLOCK_BYTES {
            return Ok(());
        }
        let end = at + HEADER_BYTES + length;
        let written = unmask(u32::from_le_bytes([c0, c1, c2, c3]));
        let fits = block
            .get(at + 6..end)
            .is_some_and(|from_type| crc32c::crc32c(from_type) == written);
        if !fits {
            return Err((at, "the checksum of a record does not fit".to_owned()));
        }
        at = end;
    }
    Ok(())
}

/// The length with one bit flipped back, if the checksum over the type and so many bytes fits then.
fn unflipped(from_type: &[u8], length: u16, checksum: u32) -> Option<u16> {
    let candidates = (0..u16::BITS).map(|bit| length ^ (1 << bit));
    candidates
        .filter(|length| usize::from(*length) < from_type.len())
        .find(|length| crc32c::crc32c(&from_type[..=usize::from(*length)]) == checksum)
}

fn unmask(masked: u32) -> u32 {
    masked.wrapping_sub(MASK_DELTA).rotate_left(15)
}
