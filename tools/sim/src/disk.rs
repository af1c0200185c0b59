//! Simulates the effect of a power failure on a node's directory.
//!
//! Synced data survives. Unsynced data is truncated at a random byte, as after a lost page cache or a torn write.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use crate::rng::SimRng;

/// The lengths of the write-ahead logs in a directory.
pub(crate) type Lengths = BTreeMap<PathBuf, u64>;

/// The write-ahead logs in a directory, and their lengths.
pub(crate) fn logs(directory: &Path) -> io::Result<Lengths> {
    let mut lengths = Lengths::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            lengths.insert(path.clone(), fs::metadata(&path)?.len());
        }
    }
    Ok(lengths)
}

/// Copies a directory recursively, retrying if the database changes files in the background.
pub(crate) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    loop {
        let before = listing(from)?;
        copy_once(from, to)?;
        if listing(from)? == before {
            return Ok(());
        }
        remove(to)?;
    }
}

/// Removes a directory recursively, with retries: another node's in-flight call may still hold the database open, and it may
/// write a file in the background.
pub(crate) fn remove(directory: &Path) -> io::Result<()> {
    loop {
        match fs::remove_dir_all(directory) {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {}
            removed => return removed,
        }
    }
}

/// Every file below a directory with its length, excluding the database's info logs.
fn listing(directory: &Path) -> io::Result<Lengths> {
    let mut files = Lengths::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            files.extend(listing(&entry.path())?);
        } else if !entry.file_name().to_string_lossy().starts_with("LOG") {
            files.insert(
                entry.path(),
                entry.metadata().map_or(0, |metadata| metadata.len()),
            );
        }
    }
    Ok(files)
}

fn copy_once(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_once(&entry.path(), &target)?;
        } else if let Err(error) = fs::copy(entry.path(), target)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
    }
    Ok(())
}

/// Truncates the newest log of a copied directory at a random offset past the synced prefix. Returns the bytes lost.
pub(crate) fn truncate_unsynced(
    original: &Path,
    copied: &Path,
    synced: &Lengths,
    rng: &mut SimRng,
) -> io::Result<u64> {
    let Some((newest, length)) = logs(copied)?.pop_last() else {
        return Ok(0);
    };
    let name = newest.file_name().unwrap_or_default();
    let retained = synced.get(&original.join(name)).copied().unwrap_or(0).min(length);
    let cut = if rng.gen_bool(0.5) { retained } else { rng.gen_range(retained, length) };
    fs::OpenOptions::new().write(true).open(&newest)?.set_len(cut)?;
    Ok(length - cut)
}

/// Simulates an in-flight write: appends to the copy's newest log a random prefix of the data written to the original since the
/// copy. Returns the bytes added.
pub(crate) fn append_in_flight(original: &Path, copied: &Path, rng: &mut SimRng) -> io::Result<u64> {
    let Some((newest, length)) = logs(copied)?.pop_last() else {
        return Ok(0);
    };
    let written = fs::read(original.join(newest.file_name().unwrap_or_default()))?;
    let late = written.len() as u64 - length.min(written.len() as u64);
    let retained = if rng.gen_bool(0.5) { 0 } else { rng.gen_range(0, late) };
    let part = written
        .iter()
        .copied()
        .skip(length as usize)
        .take(retained as usize);
    let mut file = fs::OpenOptions::new().append(true).open(&newest)?;
    file.write_all(&part.collect::<Vec<u8>>())?;
    Ok(retained)
}
