//! The backup layout, on disk or in an object store. Written by `covey backup` and by backup schedules, and
//! read by `covey restore`.
//!
//! A backup is a *manifest* that lists files by their hash: artifacts, *group chunks* (parts of a group's exported state) and *log
//! pages* (ranges of its Raft log). For example, if two nightly backups hold the same model, its file is stored once and both manifests
//! list it, so deleting the older backup leaves the newer one complete.
//!
//! ```text
//! DIRECTORY/
//!   files/ab/ab41…                content-addressed (SHA-256), shared by all backups: artifacts, group chunks, log pages
//!   files-5e0c…/ab/ab41…          the same, encrypted with the key that has this ID
//!   corruption-found              left by a failed verification, until a new backup has checked all that it reuses
//!   2026-12-20T21-40-16Z/         one backup
//!     backup.json                 its [`Manifest`]
//!     g0/000000-records.sst …     format 1 only: the files of each group
//!   2026-12-21T03-00-00Z_nightly/ a backup of the schedule `nightly`
//! ```
//!
//! Invariant: a backup gets its final name only once it is complete and durable. Until then, it has the suffix `.unfinished`.

mod authentication;
mod check;
pub mod chunker;
pub mod create;
pub mod encryption;
mod error;
mod file_chunks;
mod in_progress;
mod restore_point;
pub mod retention;
mod reuse;
pub mod shelf;
pub mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};

use covey_sources::BucketConnections;
use serde::{Deserialize, Serialize};

pub use authentication::Authenticity;
use encryption::Keys;
pub use error::{BackupError, chain};
pub use file_chunks::FileChunks;
pub use restore_point::RestorePoint;
use store::Store;

/// The newest format, which adds increments and missing groups. Backups have it from cluster version 4.
pub const FORMAT: u32 = 3;
/// The format of the backups of older clusters, which their releases can read.
const FORMAT_BEFORE_V4: u32 = 2;
/// The oldest supported format, in which group files are not shared between backups and nothing is encrypted.
const FORMAT_MIN: u32 = 1;
/// The name suffix of an incomplete backup.
const UNFINISHED: &str = ".unfinished";
const MANIFEST: &str = "backup.json";
const FILES: &str = "files";

/// Describes the contents of a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// See [`FORMAT`].
    pub format: u32,
    /// The cluster's id and its name.
    pub cluster: (String, String),
    /// The version of the cluster's data.
    pub cluster_version: u32,
    /// The start time, in RFC 3339. The backup includes every write acknowledged before it.
    pub begun_at: String,
    /// Its groups, by number.
    pub groups: BTreeMap<u64, Group>,
    /// The artifact files that its groups reference: size by SHA-256.
    pub files: BTreeMap<String, u64>,
    /// Referenced files of which the cluster had no reachable copy: name and owner by SHA-256.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub missing: BTreeMap<String, String>,
    /// The groups that had no quorum, and are not in the backup.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub missing_groups: BTreeSet<u64>,
    /// The ID of the key that encrypts its files, if any. The manifest itself is never encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The number of bytes not already stored by earlier backups in the directory.
    #[serde(default)]
    pub added: u64,
    /// The timestamp to which the logs roll all groups forward, in Unix microseconds. `None` if the logs could not be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_micros: Option<i64>,
    /// The earlier backup that the logs continue from, if they reach back that far.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continues: Option<String>,
    /// The run of a schedule that wrote it. `None` for a manual backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheduled: Option<Occurrence>,
    /// HMAC-SHA256 of all other fields, hexadecimal. `None` without a key, and before release 0.3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mac: Option<String>,
}

/// One due time of a backup schedule. All attempts to take its backup share it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Occurrence {
    /// The name of the schedule.
    pub schedule: String,
    /// When the backup was due, in Unix microseconds.
    pub due_micros: i64,
}

/// The backup of one group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The index of the last included log entry.
    pub index: u64,
    /// The log position of its files in its on-disk encoding, as hex.
    pub applied: String,
    /// Its files in order.
    pub files: Vec<GroupFile>,
    /// Set if the files are those of an earlier backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub increment: Option<Increment>,
    /// The log pages from the previous backup's snapshot to this one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub log_before: Vec<BackupChunk>,
    /// The log pages from this snapshot to the cut.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub log_after: Vec<BackupChunk>,
}

/// The log that brings a group's files from an earlier backup up to [`Group::index`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Increment {
    /// The [`Group::index`] of the backup that copied the files.
    pub since_index: u64,
    /// The cut of that backup, in Unix microseconds.
    pub since_micros: i64,
    /// The log pages.
    pub pages: Vec<BackupChunk>,
}

impl Group {
    /// The log pages of its increment.
    fn increment_pages(&self) -> &[BackupChunk] {
        self.increment.as_ref().map_or(&[], |it| &it.pages)
    }
}

/// One file of a group's snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupFile {
    /// Its name within the group.
    pub name: String,
    /// The table whose keys it holds.
    pub table: String,
    pub keys: u64,
    /// Its length.
    pub bytes: u64,
    /// SHA-256 of its content, hexadecimal.
    pub sha256: String,
    /// Its chunks, in order. Empty in format 1, where the file is stored whole in the group's directory.
    #[serde(rename = "pieces", default, skip_serializing_if = "Vec::is_empty")]
    pub chunks: Vec<BackupChunk>,
}

/// A chunk of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupChunk {
    /// Its blob's name: the SHA-256 of its content, hexadecimal. For a group's file in a manifest with a MAC, a keyed hash of that.
    pub sha256: String,
    /// Its length.
    pub bytes: u64,
}

impl Manifest {
    /// The total size of the backup, including files shared with other backups.
    pub fn bytes(&self) -> u64 {
        let groups = self.groups.values().flat_map(|group| &group.files);
        let pages = self.pages().map(|page| page.bytes);
        groups
            .map(|file| file.bytes)
            .chain(pages)
            .chain(self.files.values().copied())
            .sum()
    }

    /// Whether it lacks no group and no artifact.
    pub fn is_complete(&self) -> bool {
        self.missing.is_empty() && self.missing_groups.is_empty()
    }

    /// The missing groups, such as `g2, g5`; empty if there are none.
    pub fn missing_group_names(&self) -> String {
        Vec::from_iter(self.missing_groups.iter().map(|group| format!("g{group}"))).join(", ")
    }

    /// When it was due, if this schedule of this cluster wrote it.
    pub fn due_micros(&self, cluster_id: &str, schedule: &str) -> Option<i64> {
        let occurrence = self.scheduled.as_ref()?;
        (self.cluster.0 == cluster_id && occurrence.schedule == schedule).then_some(occurrence.due_micros)
    }

    /// The pages of all logs.
    fn pages(&self) -> impl Iterator<Item = &BackupChunk> {
        self.groups.values().flat_map(|group| {
            let increment = group.increment_pages();
            // The log since the previous backup is the end of an increment.
            let before = group.log_before.iter().filter(|page| !increment.contains(page));
            increment.iter().chain(before).chain(&group.log_after)
        })
    }
}

/// Formats an entry of [`Manifest::missing`].
pub fn describe_missing((sha256, description): (&String, &String)) -> String {
    format!("not in the backup: {description} (SHA-256 {sha256})")
}

/// A complete backup.
#[derive(Debug, Clone)]
pub struct Backup {
    /// The storage backend.
    store: Store,
    /// The directory that holds all backups.
    root: PathBuf,
    /// The backup's name within `root`.
    pub name: String,
    pub manifest: Manifest,
    /// The decryption keys.
    keys: Keys,
}

impl Backup {
    /// Opens the backup at `path`, or the newest one in the directory `path`.
    pub fn open(path: &Path) -> Result<Self, BackupError> {
        Self::open_in(&Store::for_path(path)?, path)
    }

    /// Like [`Self::open`], in a given store.
    pub fn open_in(store: &Store, path: &Path) -> Result<Self, BackupError> {
        if !Self::exists_at(store, path)? {
            let newest = Self::all_in(store, path)?.pop();
            return newest.ok_or_else(|| {
                BackupError::rejected(
                    format!("`{}` holds no backup", path.display()),
                    "specify the directory that `covey backup create` wrote to, or a backup in it",
                )
            });
        }
        let path = store.absolute(path)?;
        let root = path.parent().unwrap_or(Path::new("/"));
        Self::load(
            store,
            root,
            path.file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned(),
        )
    }

    /// All backups in a directory, oldest first.
    pub fn all(root: &Path) -> Result<Vec<Self>, BackupError> {
        Self::all_in(&Store::for_path(root)?, root)
    }

    /// The backup at `path`, or all in that directory, oldest first.
    pub fn all_at(store: &Store, path: &Path) -> Result<Vec<Self>, BackupError> {
        if Self::exists_at(store, path)? {
            Ok(vec![Self::open_in(store, path)?])
        } else {
            Self::all_in(store, path)
        }
    }

    fn all_in(store: &Store, root: &Path) -> Result<Vec<Self>, BackupError> {
        let mut names = store.directories(root)?;
        names.sort_unstable();
        let mut backups = Vec::new();
        for name in names {
            if !name.ends_with(UNFINISHED) && Self::exists_at(store, &root.join(&name))? {
                backups.push(Self::load(store, root, name)?);
            }
        }
        backups.sort_by_cached_key(Self::original_name);
        Ok(backups)
    }

    /// The name that it was created with. Backups are ordered and linked by this one, so renaming one changes neither.
    fn original_name(&self) -> String {
        if self.manifest.begun_at.ends_with('Z') {
            create::name_of(&self.manifest.begun_at, self.manifest.scheduled.as_ref())
        } else {
            self.name.clone()
        }
    }

    /// Whether its logs begin at the snapshots of `earlier`.
    pub fn continues_from(&self, earlier: &Self) -> bool {
        // Release 0.2 records the name that `earlier` had at the time.
        let is_named = |name: &String| {
            *name == earlier.original_name() || (self.manifest.mac.is_none() && *name == earlier.name)
        };
        self.manifest.continues.as_ref().is_some_and(is_named)
    }

    /// Whether the backup with this name is in `root`.
    pub fn is_in(root: &Path, connections: &BucketConnections, name: &str) -> Result<bool, BackupError> {
        Self::exists_at(&Store::connect(root, Some(connections))?, &root.join(name))
    }

    /// Whether a directory holds a complete backup.
    pub fn exists_at(store: &Store, directory: &Path) -> Result<bool, BackupError> {
        store.exists(&directory.join(MANIFEST))
    }

    fn load(store: &Store, root: &Path, name: String) -> Result<Self, BackupError> {
        let path = root.join(&name).join(MANIFEST);
        let text = store.open(&path).and_then(std::io::read_to_string);
        let text = text.map_err(|error| store.io_error(&path, &error))?;
        let unusable = |reason: String| {
            BackupError::rejected(
                format!("`{}` cannot be read: {reason}", path.display()),
                "use another backup, or the release that wrote this one",
            )
        };
        let manifest: Manifest = serde_json::from_str(&text).map_err(|error| unusable(error.to_string()))?;
        if !(FORMAT_MIN..=FORMAT).contains(&manifest.format) {
            return Err(unusable(format!(
                "its format is {}, but this release only reads formats up to {FORMAT}",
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

    /// Sets the decryption keys. Fails if the backup is encrypted with a key that is not among them, or if its manifest fails
    /// authentication.
    pub fn with_keys(self, keys: Keys) -> Result<Self, BackupError> {
        match &self.manifest.key {
            Some(needed) if !keys.contains(needed) => Err(BackupError::rejected(
                format!(
                    "backup `{}` is encrypted with the key {needed}, which was not given",
                    self.name
                ),
                "specify the key file with --backup-key-file",
            )),
            _ => {
                self.authenticate(&keys)?;
                Ok(Self { keys, ..self })
            }
        }
    }

    /// Opens a file of the backup, decrypting it if necessary.
    pub fn read(&self, path: &Path) -> std::io::Result<Box<dyn Read>> {
        let with_path = |error: std::io::Error| {
            std::io::Error::new(error.kind(), format!("`{}`: {error}", path.display()))
        };
        let file = self.store.open(path).map_err(with_path)?;
        Ok(match self.manifest.key {
            Some(_) if self.manifest.mac.is_none() => Box::new(self.keys.open_unmarked(file)?),
            Some(_) => Box::new(self.keys.open(file)?),
            None => file,
        })
    }

    /// Opens a group's file.
    pub fn read_group_file<'a>(
        &'a self,
        group: u64,
        file: &'a GroupFile,
    ) -> std::io::Result<Box<dyn Read + 'a>> {
        if file.chunks.is_empty() && file.bytes > 0 {
            self.read(&self.unchunked_path(group, file))
        } else {
            Ok(Box::new(self.chunk_reader(&file.chunks)))
        }
    }

    /// The path of a group's file in a format 1 backup.
    fn unchunked_path(&self, group: u64, file: &GroupFile) -> PathBuf {
        let directory = self.root.join(&self.name).join(format!("g{group}"));
        directory.join(&file.name)
    }

    /// The path of a content-addressed file.
    pub fn stored_file(&self, sha256: &str) -> PathBuf {
        stored_file(&self.root, self.manifest.key.as_deref(), sha256)
    }

    /// The paths of all files that it may share with other backups.
    pub(crate) fn shared_paths(&self) -> impl Iterator<Item = PathBuf> {
        let files = self.manifest.groups.values().flat_map(|group| &group.files);
        let chunks = files
            .flat_map(|file| &file.chunks)
            .chain(self.manifest.pages())
            .map(|chunk| &chunk.sha256);
        let names = chunks.chain(self.manifest.files.keys());
        names.map(|sha256| self.stored_file(sha256))
    }
}

/// The path of a content-addressed file under `root`. `key` is the ID of its encryption key, if any.
fn stored_file(root: &Path, key: Option<&str>, sha256: &str) -> PathBuf {
    let files = key.map_or_else(|| FILES.to_owned(), |key| format!("{FILES}-{key}"));
    let prefix = &sha256[..2.min(sha256.len())];
    root.join(files).join(prefix).join(sha256)
}
