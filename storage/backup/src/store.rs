//! What keeps a folder with backups: a disk of this machine, or an S3-compatible store. Paths in a store begin with `s3://BUCKET`.
//!
//! Invariant: a file has its name only when all of it is there and durable; so has a backup its description.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use covey_sources::{Address, Bucket, Folder, ObjectWriter};

use super::{MANIFEST, Manifest, UNFINISHED};
use crate::error::{BackupError, chain};

/// A store has no empty folders, so this object stands in that of a backup that is being written.
const BEGUN: &str = "begun";

/// Where the files of backups are.
#[derive(Debug, Clone)]
pub enum Store {
    /// The local file system.
    Disk,
    /// With `s3://BUCKET`.
    Bucket(Bucket, PathBuf),
}

/// A file that does not have its name yet.
pub enum Unfinished {
    /// With the path that it is to have.
    File(File, PathBuf),
    /// An upload to an object store.
    Object(ObjectWriter),
}

impl Store {
    /// The store that a path of the command line lies in.
    pub fn of(path: &Path) -> Result<Self, BackupError> {
        let Some(text) = path.to_str().filter(|text| text.contains("://")) else {
            return Ok(Self::Disk);
        };
        let what = match text.parse::<Address>() {
            Ok(Address::Folder(Folder::Bucket { name, .. })) => {
                return Ok(Self::Bucket(Bucket::open(&name)?, format!("s3://{name}").into()));
            }
            // The address is not repeated if it may have a password in it.
            Err(reason) if text.contains('@') => reason,
            _ => format!("`{text}` is no place for backups"),
        };
        let next = "name a folder, or s3://BUCKET/PREFIX without `..` in it";
        Err(BackupError::usage(what, next))
    }

    /// The error of a file that cannot be read or written.
    pub fn failed(&self, path: &Path, error: &io::Error) -> BackupError {
        match self {
            Self::Disk => BackupError::file(path, error),
            Self::Bucket(..) => BackupError::rejected(
                format!("`{}`: {}", path.display(), chain(error)),
                "check the address, and AWS_ENDPOINT_URL, AWS_REGION and the keys in the environment",
            ),
        }
    }

    /// Whether a file is there.
    pub fn has(&self, path: &Path) -> Result<bool, BackupError> {
        match self {
            Self::Disk => Ok(path.exists()),
            Self::Bucket(bucket, top) => {
                let found = key(top, path).and_then(|key| bucket.has(key));
                found.map_err(|error| self.failed(path, &error))
            }
        }
    }

    /// The path with the name of its last part spelled out, even if it is relative or ends in `..`.
    pub fn absolute(&self, path: &Path) -> Result<PathBuf, BackupError> {
        match self {
            Self::Disk => path.canonicalize().map_err(|error| self.failed(path, &error)),
            Self::Bucket(..) => Ok(path.to_owned()),
        }
    }

    /// The names of the folders in one. A prefix without any is refused as a missing folder is, because it may be misspelled.
    pub fn folders(&self, folder: &Path) -> Result<Vec<String>, BackupError> {
        let listed = || -> io::Result<Vec<String>> {
            let Self::Bucket(bucket, top) = self else {
                let paths = entries(folder)?.into_iter().filter(|path| path.is_dir());
                let names = paths.filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned()));
                return Ok(names.collect());
            };
            let names = bucket.folders(key(top, folder)?)?;
            match names.is_empty() {
                true => Err(io::Error::new(io::ErrorKind::NotFound, "it holds no backup")),
                false => Ok(names),
            }
        };
        listed().map_err(|error| self.failed(folder, &error))
    }

    /// The files in the folders of a folder, with their lengths; in a store, all that are below it.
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

    /// The content of a file.
    pub fn open(&self, path: &Path) -> io::Result<Box<dyn Read>> {
        Ok(match self {
            Self::Disk => Box::new(File::open(path)?),
            Self::Bucket(bucket, top) => Box::new(bucket.read(key(top, path)?)?),
        })
    }

    /// Begins a file.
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

    /// Shows others that the backup with this path is being written, so that they delete nothing that it shares.
    pub fn begin(&self, backup: &Path) -> Result<(), BackupError> {
        let folder = unfinished(backup);
        let begun = match self {
            Self::Disk => private_folder(&folder),
            Self::Bucket(..) => self.create(&folder.join(BEGUN)).and_then(Unfinished::finish),
        };
        begun.map_err(|error| self.failed(&folder, &error))
    }

    /// Whether this is the folder of a backup that was begun and not completed. Some stores go on listing a prefix without objects.
    pub(crate) fn is_unfinished(&self, folder: &Path) -> Result<bool, BackupError> {
        match self {
            _ if !folder.to_string_lossy().ends_with(UNFINISHED) => Ok(false),
            Self::Disk => self.has(folder),
            Self::Bucket(..) => self.has(&folder.join(BEGUN)),
        }
    }

    /// Writes what a backup holds and gives it its name, durably. Everything else must be durable.
    pub fn complete(&self, backup: &Path, manifest: &Manifest) -> Result<(), BackupError> {
        let folder = unfinished(backup);
        if !self.is_unfinished(&folder)? {
            let what = format!(
                "`{}` was deleted meanwhile, so its files may be gone",
                folder.display()
            );
            return Err(BackupError::rejected(what, "repeat the command"));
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

    /// Deletes the folder of a backup, its description first.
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
    /// Makes the file durable and gives it its name.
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
    key.ok_or_else(|| io::Error::other(format!("it is not in `{}`", top.display())))
}

/// The path of a file or a folder while it is written.
fn unfinished(path: &Path) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(UNFINISHED);
    path.into()
}

/// Gives a finished file or folder of a disk its name, durably.
fn name(path: &Path) -> io::Result<()> {
    fs::rename(unfinished(path), path)?;
    File::open(path.parent().unwrap_or(Path::new("/")))?.sync_all()
}

/// Makes a folder that only its owner can read: backups hold personal data.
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
