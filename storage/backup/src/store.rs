//! Backup storage: a local disk or an S3-compatible object store, whose paths start with `s3://BUCKET`.
//!
//! Invariant: a file gets its final name, and a backup its manifest, only once it is complete and durable.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use covey_sources::{Address, Bucket, Folder, ObjectWriter};

use super::{MANIFEST, Manifest, UNFINISHED};
use crate::error::{BackupError, chain};

/// Marks a backup in progress, because object stores have no empty directories.
const BEGUN: &str = "begun";

/// The storage backend for backup files.
#[derive(Debug, Clone)]
pub enum Store {
    /// The local file system.
    Disk,
    /// A bucket and its `s3://BUCKET` root.
    Bucket(Bucket, PathBuf),
}

/// A file that does not have its final name yet.
pub enum Unfinished {
    /// A temporary file and its final path.
    File(File, PathBuf),
    /// An upload to an object store.
    Object(ObjectWriter),
}

impl Store {
    /// Selects the backend for a command-line path.
    pub fn of(path: &Path) -> Result<Self, BackupError> {
        let Some(text) = path.to_str().filter(|text| text.contains("://")) else {
            return Ok(Self::Disk);
        };
        let what = match text.parse::<Address>() {
            Ok(Address::Folder(Folder::Bucket { name, .. })) => {
                return Ok(Self::Bucket(Bucket::open(&name)?, format!("s3://{name}").into()));
            }
            // Do not echo a URL that may contain a password.
            Err(reason) if text.contains('@') => reason,
            _ => format!("`{text}` is not a valid backup location"),
        };
        let next = "specify a directory, or s3://BUCKET/PREFIX without `..`";
        Err(BackupError::usage(what, next))
    }

    /// Builds the error for a failed read or write.
    pub fn failed(&self, path: &Path, error: &io::Error) -> BackupError {
        match self {
            Self::Disk => BackupError::file(path, error),
            Self::Bucket(..) => BackupError::rejected(
                format!("`{}`: {}", path.display(), chain(error)),
                "check the URL, AWS_ENDPOINT_URL, AWS_REGION and the credentials in the environment",
            ),
        }
    }

    /// Whether a file exists.
    pub fn has(&self, path: &Path) -> Result<bool, BackupError> {
        match self {
            Self::Disk => Ok(path.exists()),
            Self::Bucket(bucket, top) => {
                let found = key(top, path).and_then(|key| bucket.has(key));
                found.map_err(|error| self.failed(path, &error))
            }
        }
    }

    /// Resolves the path so that it has a file name, even if it is relative or ends in `..`.
    pub fn absolute(&self, path: &Path) -> Result<PathBuf, BackupError> {
        match self {
            Self::Disk => path.canonicalize().map_err(|error| self.failed(path, &error)),
            Self::Bucket(..) => Ok(path.to_owned()),
        }
    }

    /// Lists subdirectory names. A prefix with none is treated as a missing directory, because it may be misspelled.
    pub fn folders(&self, folder: &Path) -> Result<Vec<String>, BackupError> {
        let listed = || -> io::Result<Vec<String>> {
            let Self::Bucket(bucket, top) = self else {
                let paths = entries(folder)?.into_iter().filter(|path| path.is_dir());
                let names = paths.filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned()));
                return Ok(names.collect());
            };
            let names = bucket.folders(key(top, folder)?)?;
            match names.is_empty() {
                true => Err(io::Error::new(io::ErrorKind::NotFound, "no backup found")),
                false => Ok(names),
            }
        };
        listed().map_err(|error| self.failed(folder, &error))
    }

    /// Lists the files in each subdirectory with their sizes. In a bucket, the listing is recursive.
    pub fn files(&self, folder: &Path) -> Result<Vec<(PathBuf, u64)>, BackupError> {
        let listed = || -> io::Result<Vec<(PathBuf, u64)>> {
            if let Self::Bucket(bucket, top) = self {
                let objects = bucket.below(key(top, folder)?)?.into_iter();
                return Ok(objects.map(|(key, bytes)| (top.join(key), bytes)).collect());
            }
            let mut found = Vec::new();
            for inner in entries(folder)?.iter().filter(|path| path.is_dir()) {
                for path in entries(inner)? {
                    let bytes = fs::metadata(&path)?.len();
                    found.push((path, bytes));
                }
            }
            Ok(found)
        };
        listed().map_err(|error| self.failed(folder, &error))
    }

    /// Opens a file for reading.
    pub fn open(&self, path: &Path) -> io::Result<Box<dyn Read>> {
        Ok(match self {
            Self::Disk => Box::new(File::open(path)?),
            Self::Bucket(bucket, top) => Box::new(bucket.read(key(top, path)?)?),
        })
    }

    /// Starts writing a file.
    pub fn create(&self, path: &Path) -> io::Result<Unfinished> {
        match self {
            Self::Disk => {
                path.parent().map(private_folder).transpose()?;
                Ok(Unfinished::File(File::create(unfinished(path))?, path.to_owned()))
            }
            Self::Bucket(bucket, top) => Ok(Unfinished::Object(bucket.create(key(top, path)?)?)),
        }
    }

    /// Deletes a file.
    pub fn remove(&self, path: &Path) -> Result<(), BackupError> {
        let removed = match self {
            Self::Disk => fs::remove_file(path),
            Self::Bucket(bucket, top) => key(top, path).and_then(|key| bucket.remove(key)),
        };
        removed.map_err(|error| self.failed(path, &error))
    }

    /// Marks the backup as in progress, so that other processes do not delete its shared blobs.
    pub fn begin(&self, backup: &Path) -> Result<(), BackupError> {
        let folder = unfinished(backup);
        let begun = match self {
            Self::Disk => private_folder(&folder),
            Self::Bucket(..) => self.create(&folder.join(BEGUN)).and_then(Unfinished::finish),
        };
        begun.map_err(|error| self.failed(&folder, &error))
    }

    /// Whether this directory belongs to an incomplete backup. Some object stores keep listing empty prefixes.
    pub(crate) fn is_unfinished(&self, folder: &Path) -> Result<bool, BackupError> {
        match self {
            _ if !folder.to_string_lossy().ends_with(UNFINISHED) => Ok(false),
            Self::Disk => self.has(folder),
            Self::Bucket(..) => self.has(&folder.join(BEGUN)),
        }
    }

    /// Durably writes the manifest and publishes the backup. All other files must already be durable.
    pub fn complete(&self, backup: &Path, manifest: &Manifest) -> Result<(), BackupError> {
        let folder = unfinished(backup);
        if !self.is_unfinished(&folder)? {
            let what = format!(
                "`{}` was deleted during the backup, so its files may be missing",
                folder.display()
            );
            return Err(BackupError::rejected(what, "retry the command"));
        }
        let describe = |folder: &Path| -> io::Result<()> {
            let mut file = self.create(&folder.join(MANIFEST))?;
            file.write_all(&serde_json::to_vec_pretty(manifest)?)?;
            file.finish()
        };
        let failed = |error| self.failed(backup, &error);
        match self {
            Self::Disk => describe(&folder).and_then(|()| name(backup)).map_err(failed),
            Self::Bucket(..) => {
                describe(backup).map_err(failed)?;
                self.remove(&folder.join(BEGUN))
            }
        }
    }

    /// Deletes a backup's directory, manifest first.
    pub(crate) fn remove_backup(&self, backup: &Path) -> Result<(), BackupError> {
        self.remove(&backup.join(MANIFEST))?;
        match self {
            Self::Disk => fs::remove_dir_all(backup).map_err(|error| self.failed(backup, &error)),
            Self::Bucket(..) => self
                .files(backup)?
                .iter()
                .try_for_each(|(path, _)| self.remove(path)),
        }
    }
}

impl Unfinished {
    /// Makes the file durable under its final name.
    pub fn finish(self) -> io::Result<()> {
        match self {
            Self::File(file, path) => file.sync_all().and_then(|()| name(&path)),
            Self::Object(object) => object.finish(),
        }
    }
}

impl Write for Unfinished {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        match self {
            Self::File(file, _) => file.write(data),
            Self::Object(object) => object.write(data),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The key of a path in the bucket `top`.
fn key<'a>(top: &Path, path: &'a Path) -> io::Result<&'a str> {
    let key = path.strip_prefix(top).ok().and_then(Path::to_str);
    key.ok_or_else(|| io::Error::other(format!("path is outside `{}`", top.display())))
}

/// The temporary path used while writing a file or directory.
fn unfinished(path: &Path) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(UNFINISHED);
    path.into()
}

/// Durably renames a local file or directory to its final path.
fn name(path: &Path) -> io::Result<()> {
    fs::rename(unfinished(path), path)?;
    File::open(path.parent().unwrap_or(Path::new("/")))?.sync_all()
}

/// Creates a directory that only its owner can read, because backups contain personal data.
fn private_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_of_another_kind_does_not_become_a_folder_and_shows_no_password() {
        for text in ["gs://lake/a", "s3://lake/a/../b", "s3://", "s3://me:secret@lake"] {
            let refused = Store::of(Path::new(text)).unwrap_err().to_string();
            assert!(
                refused.contains("s3://BUCKET") && !refused.contains("secret"),
                "{refused}"
            );
        }
    }

    #[test]
    fn a_key_is_what_follows_the_bucket() {
        let top = Path::new("s3://lake");
        for (path, expected) in [("s3://lake", ""), ("s3://lake/", ""), ("s3://lake/a/b/", "a/b")] {
            assert_eq!(key(top, Path::new(path)).unwrap(), expected);
        }
        assert!(key(top, Path::new("s3://lakes/a")).is_err());
    }
}
