//! Backups as they lie in a folder, of a disk or of an S3-compatible store: written by `covey backup`, read by `covey restore`.
//!
//! ```text
//! FOLDER/
//!   files/ab/ab41…                contents under their SHA-256, shared by all backups: files of the artifact store, pieces of groups, pages of logs
//!   files-5e0c…/ab/ab41…          the same, encrypted with the key that has this name
//!   2026-12-20T21-40-16Z/         one backup
//!     backup.json                 what it holds; see [`Manifest`]
//!     g0/000000-records.sst …     in backups of the first form: the files of each group
//! ```
//!
//! Invariant: a backup has its name only when all of it is there and durable; before that, `.unfinished` stands behind the name.

mod check;
mod error;
mod moment;
pub mod pieces;
pub mod sealed;
pub mod shelf;
pub mod store;

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

pub use error::{BackupError, chain};
pub use moment::Moment;
use sealed::Keys;
use store::Store;

/// The form of new backups.
pub const FORMAT: u32 = 2;
/// The oldest form that is read: each backup has the files of its groups to itself, and nothing is encrypted.
const FORMAT_FIRST: u32 = 1;
/// What stands behind the name of a backup that is not complete.
const UNFINISHED: &str = ".unfinished";
const MANIFEST: &str = "backup.json";
const FILES: &str = "files";

/// What a backup holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// See [`FORMAT`].
    pub format: u32,
    /// The cluster's id and its name.
    pub cluster: (String, String),
    /// The version of the cluster's data.
    pub cluster_version: u32,
    /// When it was begun, in RFC 3339: everything that was acknowledged before is in it.
    pub begun_at: String,
    /// Its groups, by number.
    pub groups: BTreeMap<u64, Group>,
    /// The files of the artifact store that its groups refer to: bytes by SHA-256.
    pub files: BTreeMap<String, u64>,
    /// Referenced files of which the cluster had no reachable copy: name and owner by SHA-256.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub missing: BTreeMap<String, String>,
    /// The name of the key that its files are encrypted with; none if they are not. This description never is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The bytes that earlier backups of the folder did not have.
    #[serde(default)]
    pub added: u64,
    /// The moment to which the logs bring all groups, in microseconds since 1970; none if they could not be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_micros: Option<i64>,
    /// The name of the backup whose groups the logs go on from, if they reach back so far.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continues: Option<String>,
}

/// What a backup holds of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The last entry of its log that is included.
    pub index: u64,
    /// The same in the form in which nodes store it, hexadecimal.
    pub applied: String,
    /// Its files in order.
    pub files: Vec<GroupFile>,
    /// The pages of its log from the copy in the backup before up to this copy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub log_before: Vec<Piece>,
    /// The pages of its log from this copy up to the cut.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub log_after: Vec<Piece>,
}

/// A file with a part of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupFile {
    /// Its name within the group.
    pub name: String,
    /// The part of the group whose keys it holds.
    pub table: String,
    /// The number of keys.
    pub keys: u64,
    /// Its length.
    pub bytes: u64,
    /// SHA-256 of its content, hexadecimal.
    pub sha256: String,
    /// The pieces that its content is made of, in order. None in backups of the first form, where it lies in the folder of the group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pieces: Vec<Piece>,
}

/// A piece of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// SHA-256 of it, hexadecimal.
    pub sha256: String,
    /// Its length.
    pub bytes: u64,
}

impl Manifest {
    /// The length of everything in the backup, files that it shares with others included.
    pub fn bytes(&self) -> u64 {
        let groups = self.groups.values().flat_map(|group| &group.files);
        let pages = self.pages().map(|page| page.bytes);
        groups
            .map(|file| file.bytes)
            .chain(pages)
            .chain(self.files.values().copied())
            .sum()
    }

    /// The pages of all logs.
    fn pages(&self) -> impl Iterator<Item = &Piece> {
        self.groups
            .values()
            .flat_map(|group| group.log_before.iter().chain(&group.log_after))
    }
}

/// Formats an entry of [`Manifest::missing`].
pub fn describe_missing((sha256, description): (&String, &String)) -> String {
    format!("not in the backup: {description} (SHA-256 {sha256})")
}

/// A complete backup.
#[derive(Debug, Clone)]
pub struct Backup {
    /// What keeps its files.
    store: Store,
    /// The folder with all backups.
    root: PathBuf,
    /// Its name in there.
    pub name: String,
    /// What it holds.
    pub manifest: Manifest,
    /// What its files are read with.
    keys: Keys,
}

impl Backup {
    /// Opens the backup at `path`, or the newest one in the folder `path`.
    pub fn open(path: &Path) -> Result<Self, BackupError> {
        let store = Store::of(path)?;
        if !Self::is_in(&store, path)? {
            let newest = Self::all_in(&store, path)?.pop();
            return newest.ok_or_else(|| {
                BackupError::rejected(
                    format!("`{}` holds no backup", path.display()),
                    "name the folder that `covey backup create` wrote to, or one backup in it",
                )
            });
        }
        let path = store.absolute(path)?;
        let root = path.parent().unwrap_or(Path::new("/"));
        Self::named(
            &store,
            root,
            path.file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned(),
        )
    }

    /// Every backup in a folder, the newest last.
    pub fn all(root: &Path) -> Result<Vec<Self>, BackupError> {
        Self::all_in(&Store::of(root)?, root)
    }

    fn all_in(store: &Store, root: &Path) -> Result<Vec<Self>, BackupError> {
        let mut names = store.folders(root)?;
        names.sort_unstable();
        let mut backups = Vec::new();
        for name in names {
            if !name.ends_with(UNFINISHED) && Self::is_in(store, &root.join(&name))? {
                backups.push(Self::named(store, root, name)?);
            }
        }
        Ok(backups)
    }

    /// Whether a folder is that of a complete backup.
    pub fn is_in(store: &Store, folder: &Path) -> Result<bool, BackupError> {
        store.has(&folder.join(MANIFEST))
    }

    fn named(store: &Store, root: &Path, name: String) -> Result<Self, BackupError> {
        let path = root.join(&name).join(MANIFEST);
        let text = store.open(&path).and_then(std::io::read_to_string);
        let text = text.map_err(|error| store.failed(&path, &error))?;
        let unusable = |reason: String| {
            BackupError::rejected(
                format!("`{}` cannot be read: {reason}", path.display()),
                "use another backup, or the release that wrote this one",
            )
        };
        let manifest: Manifest = serde_json::from_str(&text).map_err(|error| unusable(error.to_string()))?;
        if !(FORMAT_FIRST..=FORMAT).contains(&manifest.format) {
            return Err(unusable(format!(
                "its format is {}, and this release reads those up to {FORMAT}",
                manifest.format
            )));
        }
        Ok(Self {
            store: store.clone(),
            root: root.to_owned(),
            name,
            manifest,
            keys: Keys::default(),
        })
    }

    /// The same backup, read with the right one of these keys if it is encrypted.
    pub fn with_keys(self, keys: Keys) -> Result<Self, BackupError> {
        match &self.manifest.key {
            Some(needed) if !keys.has(needed) => Err(BackupError::rejected(
                format!(
                    "backup `{}` is encrypted with the key {needed}, which was not given",
                    self.name
                ),
                "name its file with --backup-key-file",
            )),
            _ => Ok(Self { keys, ..self }),
        }
    }

    /// What a file of the backup holds, whether it is encrypted or not.
    pub fn read(&self, path: &Path) -> std::io::Result<Box<dyn Read>> {
        let named = |error: std::io::Error| {
            std::io::Error::new(error.kind(), format!("`{}`: {error}", path.display()))
        };
        let file = self.store.open(path).map_err(named)?;
        Ok(match self.manifest.key {
            Some(_) => Box::new(self.keys.open(file)?),
            None => file,
        })
    }

    /// What a file of a group holds.
    pub fn read_of_group<'a>(
        &'a self,
        group: u64,
        file: &'a GroupFile,
    ) -> std::io::Result<Box<dyn Read + 'a>> {
        match file.pieces.is_empty() && file.bytes > 0 {
            true => self.read(&self.whole_file(group, file)),
            false => Ok(Box::new(self.joined(&file.pieces))),
        }
    }

    /// Where a file of a group is in a backup of the first form.
    fn whole_file(&self, group: u64, file: &GroupFile) -> PathBuf {
        let folder = self.root.join(&self.name).join(format!("g{group}"));
        folder.join(&file.name)
    }

    /// Where a file of the artifact store is.
    pub fn stored_file(&self, sha256: &str) -> PathBuf {
        stored_file(&self.root, self.manifest.key.as_deref(), sha256)
    }

    /// Where everything is that it may share with other backups.
    pub(crate) fn shared(&self) -> impl Iterator<Item = PathBuf> {
        let files = self.manifest.groups.values().flat_map(|group| &group.files);
        let pieces = files
            .flat_map(|file| &file.pieces)
            .chain(self.manifest.pages())
            .map(|piece| &piece.sha256);
        let names = pieces.chain(self.manifest.files.keys());
        names.map(|sha256| self.stored_file(sha256))
    }
}

/// Where a file of the artifact store is, in a folder with backups, if it is encrypted with the key of this name, or not at all.
fn stored_file(root: &Path, key: Option<&str>, sha256: &str) -> PathBuf {
    let files = key.map_or_else(|| FILES.to_owned(), |key| format!("{FILES}-{key}"));
    let shelf = &sha256[..2.min(sha256.len())];
    root.join(files).join(shelf).join(sha256)
}
