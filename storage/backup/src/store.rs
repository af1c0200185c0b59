//! Backup storage: a local disk or an object store, whose paths are URLs.
//!
//! Invariant: a file gets its final name, and a backup its manifest, only once it is complete and durable.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use covey_sources::{Address, Bucket, BucketConnections, ObjectWriter, StorageLocation};
use ring::rand::{SecureRandom as _, SystemRandom};

use super::{MANIFEST, Manifest, UNFINISHED};
use crate::error::{BackupError, chain};
use crate::in_progress::IN_PROGRESS_MARKER;

/// The storage backend for backup files.
#[derive(Debug, Clone)]
pub enum Store {
    /// The local file system.
    Disk,
    /// A bucket and its URL, such as `s3://BUCKET`.
    Bucket(Bucket, PathBuf),
}

/// A file that does not have its final name yet.
pub enum PendingFile {
    /// A file, its temporary path and its final path.
    File(File, PathBuf, PathBuf),
    /// An upload to an object store.
    Object(ObjectWriter),
}

impl Store {
    /// Selects the backend for a command-line path.
    pub fn for_path(path: &Path) -> Result<Self, BackupError> {
        Self::connect(path, None)
    }

    /// Selects the backend for a path with a node's connections, or else with the user's environment.
    pub fn connect(path: &Path, connections: Option<&BucketConnections>) -> Result<Self, BackupError> {
        let Some(text) = path.to_str().filter(|text| text.contains("://")) else {
            return Ok(Self::Disk);
        };
        let message = match text.parse::<Address>() {
            Ok(Address::Directory(StorageLocation::Bucket { name, prefix })) => {
                // The scheme and the authority, as the path spells them.
                let root = text.split('/').take(3).collect::<Vec<_>>().join("/");
                return Ok(Self::Bucket(
                    Bucket::open(&name, &prefix, connections)?,
                    root.into(),
                ));
            }
            // Do not echo a URL that may contain a password.
            Err(reason) if text.contains('@') => reason,
            _ => format!("`{text}` is not a valid backup location"),
        };
        let hint = "specify a directory, s3://BUCKET/PREFIX, or a gs:// or abfss:// URL, without `..`";
        Err(BackupError::usage(message, hint))
    }

    /// Builds the error for a failed read or write.
    pub fn io_error(&self, path: &Path, error: &io::Error) -> BackupError {
        match self {
            Self::Disk => BackupError::file(path, error),
            Self::Bucket(bucket, _) => {
                BackupError::rejected(format!("`{}`: {}", path.display(), chain(error)), bucket.hint())
            }
        }
    }

    /// Whether a file exists.
    pub fn exists(&self, path: &Path) -> Result<bool, BackupError> {
        match self {
            Self::Disk => Ok(path.exists()),
            Self::Bucket(bucket, root) => {
                let found = key(root, path).and_then(|key| bucket.exists(key));
                found.map_err(|error| self.io_error(path, &error))
            }
        }
    }

    /// Resolves the path so that it has a file name, even if it is relative or ends in `..`.
    pub fn absolute(&self, path: &Path) -> Result<PathBuf, BackupError> {
        match self {
            Self::Disk => path.canonicalize().map_err(|error| self.io_error(path, &error)),
            Self::Bucket(..) => Ok(path.to_owned()),
        }
    }

    /// Lists subdirectory names. A prefix with none is treated as a missing directory, because it may be misspelled.
    pub fn directories(&self, directory: &Path) -> Result<Vec<String>, BackupError> {
        let list = || -> io::Result<Vec<String>> {
            let Self::Bucket(bucket, root) = self else {
                let paths = entries(directory)?.into_iter().filter(|path| path.is_dir());
                let names = paths.filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned()));
                return Ok(names.collect());
            };
            let names = bucket.list_directories(key(root, directory)?)?;
            if names.is_empty() {
                Err(io::Error::new(io::ErrorKind::NotFound, "no backup found"))
            } else {
                Ok(names)
            }
        };
        list().map_err(|error| self.io_error(directory, &error))
    }

    /// Lists the files in each subdirectory with their sizes and modification times. In a bucket, the listing is recursive.
    pub fn files(&self, directory: &Path) -> Result<Vec<(PathBuf, u64, SystemTime)>, BackupError> {
        let list = || -> io::Result<Vec<_>> {
            if let Self::Bucket(bucket, root) = self {
                let objects = bucket.list_objects(key(root, directory)?)?.into_iter();
                return Ok(objects
                    .map(|(key, bytes, modified)| (root.join(key), bytes, modified))
                    .collect());
            }
            let mut found = Vec::new();
            for inner in entries(directory)?.iter().filter(|path| path.is_dir()) {
                for path in entries(inner)? {
                    let metadata = fs::metadata(&path)?;
                    found.push((path, metadata.len(), metadata.modified()?));
                }
            }
            Ok(found)
        };
        list().map_err(|error| self.io_error(directory, &error))
    }

    /// Opens a file for reading.
    pub fn open(&self, path: &Path) -> io::Result<Box<dyn Read>> {
        Ok(match self {
            Self::Disk => Box::new(File::open(path)?),
            Self::Bucket(bucket, root) => Box::new(bucket.read(key(root, path)?)?),
        })
    }

    /// Starts writing a file.
    pub fn create(&self, path: &Path) -> io::Result<PendingFile> {
        match self {
            Self::Disk => {
                path.parent().map(covey_private::create_dir).transpose()?;
                let temporary = temporary_path(path)?;
                Ok(PendingFile::File(
                    File::create(&temporary)?,
                    temporary,
                    path.to_owned(),
                ))
            }
            Self::Bucket(bucket, root) => Ok(PendingFile::Object(bucket.create(key(root, path)?)?)),
        }
    }

    /// Deletes a file.
    pub fn remove(&self, path: &Path) -> Result<(), BackupError> {
        let removed = match self {
            Self::Disk => fs::remove_file(path),
            Self::Bucket(bucket, root) => key(root, path).and_then(|key| bucket.remove(key)),
        };
        removed.map_err(|error| self.io_error(path, &error))
    }

    /// Durably writes the manifest and publishes the backup. All other files must already be durable.
    pub fn complete(&self, backup: &Path, manifest: &Manifest) -> Result<(), BackupError> {
        let directory = pending_path(backup);
        if !self.is_unfinished(&directory)? {
            let message = format!(
                "`{}` was deleted during the backup, so its files may be missing",
                directory.display()
            );
            return Err(BackupError::rejected(message, "retry the command"));
        }
        let write_manifest = |directory: &Path| -> io::Result<()> {
            let mut file = self.create(&directory.join(MANIFEST))?;
            file.write_all(&serde_json::to_vec_pretty(manifest)?)?;
            file.finish()
        };
        let failed = |error| self.io_error(backup, &error);
        match self {
            Self::Disk => write_manifest(&directory)
                .and_then(|()| publish(&directory, backup))
                // The marker is harmless there.
                .map(|()| drop(fs::remove_file(backup.join(IN_PROGRESS_MARKER))))
                .map_err(failed),
            Self::Bucket(..) => {
                write_manifest(backup).map_err(failed)?;
                self.remove(&directory.join(IN_PROGRESS_MARKER))
            }
        }
    }

    /// Deletes a backup's directory, manifest first.
    pub(crate) fn remove_backup(&self, backup: &Path) -> Result<(), BackupError> {
        self.remove(&backup.join(MANIFEST))?;
        match self {
            Self::Disk => fs::remove_dir_all(backup).map_err(|error| self.io_error(backup, &error)),
            Self::Bucket(..) => {
                for (path, ..) in self.files(backup)? {
                    self.remove(&path)?;
                }
                self.remove_empty_directory(backup);
                Ok(())
            }
        }
    }

    /// Deletes a bucket's directory if it is empty, because every later listing of the backups would probe it.
    pub(crate) fn remove_empty_directory(&self, directory: &Path) {
        if let Self::Bucket(bucket, root) = self {
            // Best effort: the directory only costs requests, and the next removal of a backup tries again.
            let _ = key(root, directory).and_then(|key| bucket.remove_empty_directory(key));
        }
    }
}

impl PendingFile {
    /// Makes the file durable under its final name.
    pub fn finish(self) -> io::Result<()> {
        match self {
            Self::File(file, temporary, path) => file.sync_all().and_then(|()| publish(&temporary, &path)),
            Self::Object(object) => object.finish(),
        }
    }
}

impl Write for PendingFile {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        match self {
            Self::File(file, ..) => file.write(data),
            Self::Object(object) => object.write(data),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The key of a path in the bucket `root`.
fn key<'a>(root: &Path, path: &'a Path) -> io::Result<&'a str> {
    let key = path.strip_prefix(root).ok().and_then(Path::to_str);
    key.ok_or_else(|| io::Error::other(format!("path is outside `{}`", root.display())))
}

/// The temporary path used while writing a backup.
pub(crate) fn pending_path(path: &Path) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(UNFINISHED);
    path.into()
}

/// A unique temporary path for a file, because two backups may write the same blob at once.
fn temporary_path(path: &Path) -> io::Result<PathBuf> {
    let mut unique = [0; 8];
    let filled = SystemRandom::new().fill(&mut unique);
    filled.map_err(|_| io::Error::other("no random numbers are available"))?;
    let mut path = path.as_os_str().to_owned();
    path.push(format!(".{}{UNFINISHED}", hex::encode(unique)));
    Ok(path.into())
}

/// Durably renames a local file or directory to its final path.
fn publish(temporary: &Path, path: &Path) -> io::Result<()> {
    fs::rename(temporary, path)?;
    File::open(path.parent().unwrap_or(Path::new("/")))?.sync_all()
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_url_is_rejected_without_leaking_the_password() {
        for text in ["ftp://lake/a", "s3://lake/a/../b", "s3://", "s3://me:secret@lake"] {
            let error = Store::for_path(Path::new(text)).unwrap_err().to_string();
            assert!(
                error.contains("s3://BUCKET") && !error.contains("secret"),
                "{error}"
            );
        }
    }

    #[test]
    fn key_is_the_path_after_the_bucket() {
        let root = Path::new("s3://lake");
        for (path, expected) in [("s3://lake", ""), ("s3://lake/", ""), ("s3://lake/a/b/", "a/b")] {
            assert_eq!(key(root, Path::new(path)).unwrap(), expected);
        }
        assert!(key(root, Path::new("s3://lakes/a")).is_err());
    }
}
