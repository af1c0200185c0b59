//! Blocking access to local files, for paths that have been checked.

use std::fs::{DirEntry, File, Metadata};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use covey_files::is_marker;

use super::{Contents, DELTA_LOG, Entry, FILES_MAX, join_path};

/// Lists a directory recursively, with `prefix` before each path. Does not follow directory symlinks, which may form cycles.
pub(super) fn walk(root: &Path, prefix: &str) -> io::Result<Contents> {
    let mut contents = Contents::default();
    let mut directories = vec![String::new()];
    while let Some(directory) = directories.pop() {
        for listed in read_directory(&root.join(&directory))? {
            if contents.entries.len() + contents.unreadable.len() > FILES_MAX {
                return Ok(contents);
            }
            let listed = listed?;
            let name = name_of(&listed);
            let is_directory = listed.file_type().is_ok_and(|kind| kind.is_dir());
            if name == DELTA_LOG && !names(&listed.path(), 1)?.is_empty() {
                contents.delta_table = Some(join_path(prefix, &directory));
            }
            if is_marker(&format!("{name}{}", if is_directory { "/" } else { "" })) {
                continue;
            }
            let relative = join_path(&directory, &name);
            let path = join_path(prefix, &relative);
            match listed.path().metadata() {
                _ if listed.file_name().to_str().is_none() => {
                    contents.unreadable.push((path, "its name is not UTF-8"))
                }
                _ if is_directory => directories.push(relative),
                Ok(metadata) if metadata.is_file() => contents.entries.push(entry(path, &metadata)),
                Ok(metadata) if metadata.is_dir() => {
                    contents.unreadable.push((path, "it is a symlink to a directory"))
                }
                _ => contents.unreadable.push((path, "it is not a regular file")),
            }
        }
    }
    Ok(contents)
}

/// The files in a directory whose names are greater than `after`, with their names as paths.
pub(super) fn children(directory: &Path, after: &str) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for listed in read_directory(directory)?.take(FILES_MAX + 1) {
        let listed = listed?;
        let name = name_of(&listed);
        if name.as_str() > after {
            entries.extend(head(&listed.path(), name)?);
        }
    }
    Ok(entries)
}

/// Up to `count` names in a directory.
pub(super) fn names(directory: &Path, count: usize) -> io::Result<Vec<String>> {
    let listed = read_directory(directory)?.take(count);
    listed.map(|listed| listed.map(|it| name_of(&it))).collect()
}

/// The entry of a regular file, under the name `path`.
pub(super) fn head(file: &Path, path: String) -> io::Result<Option<Entry>> {
    match file.metadata() {
        Ok(metadata) => Ok(metadata.is_file().then(|| entry(path, &metadata))),
        Err(error) if is_missing(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Opens a regular file. Opening a pipe would block.
pub(super) fn open(file: &Path) -> io::Result<File> {
    if file.metadata()?.is_file() {
        File::open(file)
    } else {
        Err(io::Error::other("it is not a regular file"))
    }
}

pub(super) fn read(file: &Path, range: Range<u64>) -> io::Result<Bytes> {
    let mut bytes = vec![0; usize::try_from(range.end - range.start).map_err(io::Error::other)?];
    open(file)?.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes.into())
}

/// The entries of a directory; none if it does not exist.
fn read_directory(directory: &Path) -> io::Result<impl Iterator<Item = io::Result<DirEntry>> + use<>> {
    let listed = match std::fs::read_dir(directory) {
        Err(error) if is_missing(&error) => None,
        listed => Some(listed?),
    };
    Ok(listed.into_iter().flatten())
}

fn is_missing(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
    )
}

fn name_of(listed: &DirEntry) -> String {
    listed.file_name().to_string_lossy().into_owned()
}

fn entry(path: String, metadata: &Metadata) -> Entry {
    let modified = metadata.modified().ok();
    let modified = modified.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    Entry {
        path,
        version: format!("{} {}", metadata.len(), modified.unwrap_or_default().as_micros()),
        bytes: metadata.len(),
    }
}
