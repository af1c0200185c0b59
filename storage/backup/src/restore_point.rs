//! Selects a restore point: one backup's snapshots, and the logs that roll them forward to a timestamp.
//!
//! Invariant: the snapshots contain nothing after that timestamp, and the logs contain every write acknowledged before it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _};
use std::path::Path;

use covey_files::{format_timestamp, parse_timestamp};
use covey_proto::v1;
use covey_state::{Digest, Timestamp};
use prost::Message as _;

use super::encryption::Keys;
use super::store::Store;
use super::{Backup, BackupChunk, Group, describe_missing};
use crate::BackupError;

/// A point in time to which a cluster can be restored.
#[derive(Debug, Clone)]
pub struct RestorePoint {
    /// The backup that provides the group snapshots.
    pub base: Backup,
    /// The next backup, if its logs are needed.
    pub next: Option<Backup>,
    /// The timestamp. `None` for a backup without a cut, whose groups are each from a different time.
    pub at: Option<Timestamp>,
}

impl RestorePoint {
    /// The cut of the backup at `path`. In a directory, that of the newest one, unless it lacks groups that an earlier one has.
    pub fn from_backup(store: &Store, path: &Path, keys: Keys) -> Result<Self, BackupError> {
        let newest = Backup::open_in(store, path)?;
        if newest.manifest.missing_groups.is_empty() {
            return Self::at_cut(newest, keys);
        }
        let is_whole = |it: &Backup| {
            it.manifest.missing_groups.is_empty() && it.manifest.cluster == newest.manifest.cluster
        };
        let whole = Backup::all_at(store, path)?.into_iter().rfind(is_whole);
        Self::at_cut(whole.unwrap_or(newest), keys)
    }

    pub fn at_cut(backup: Backup, keys: Keys) -> Result<Self, BackupError> {
        let at = backup.manifest.cut_micros.map(Timestamp::from_micros);
        Ok(Self {
            base: backup.with_keys(keys)?,
            next: None,
            at,
        })
    }

    /// The time before which it has every acknowledged write.
    pub fn complete_until(&self) -> Timestamp {
        let begun_at = || parse_timestamp(&self.base.manifest.begun_at).ok();
        self.at.or_else(begun_at).unwrap_or(Timestamp::from_micros(0))
    }

    /// The groups that it has no state or no log of.
    pub fn missing_groups(&self) -> BTreeSet<u64> {
        self.backups()
            .flat_map(|it| &it.manifest.missing_groups)
            .copied()
            .collect()
    }

    /// The base, and the next backup if it is needed.
    pub fn backups(&self) -> impl Iterator<Item = &Backup> {
        [&self.base].into_iter().chain(&self.next)
    }

    /// The verified log pages that complete the base's snapshot of a group. They apply whatever their times are.
    pub fn increment(&self, group: u64) -> impl Iterator<Item = io::Result<v1::LogPage>> {
        let pages = self
            .base
            .manifest
            .groups
            .get(&group)
            .into_iter()
            .flat_map(Group::increment_pages);
        pages.map(|page| self.base.page(page))
    }

    /// A point in time between two backups in the directory `path`. If `path` is a backup, between two of its cluster in its directory.
    pub fn between(store: &Store, path: &Path, at: Timestamp, keys: Keys) -> Result<Self, BackupError> {
        let named = if Backup::exists_at(store, path)? {
            Some(Backup::open_in(store, path)?)
        } else {
            None
        };
        let root = named.as_ref().map_or(path, |backup| &backup.root);
        let cluster = named.as_ref().map(|backup| &backup.manifest.cluster.0);
        let mut all = Backup::all_in(store, root)?;
        all.retain(|backup| cluster.is_none_or(|id| *id == backup.manifest.cluster.0));
        let spans = all.iter().filter_map(|next| {
            let base = all.iter().find(|base| next.continues_from(base))?;
            Some((base.manifest.cut_micros?..=next.manifest.cut_micros?, base, next))
        });
        let Some((_, base, next)) = spans.rev().find(|(span, ..)| span.contains(&at.micros())) else {
            let at = format_timestamp(at.micros());
            let root = root.display();
            let of_cluster = cluster.map(|id| format!(" of cluster {id}")).unwrap_or_default();
            return Err(BackupError::rejected(
                format!("no two backups{of_cluster} in `{root}` have logs that cover {at}"),
                "`covey backup list` shows the time range of each backup; to restore to a time after the newest one, create another backup",
            ));
        };
        Ok(Self {
            base: base.clone().with_keys(keys.clone())?,
            next: Some(next.clone().with_keys(keys)?),
            at: Some(at),
        })
    }

    /// The backups in the same directory that are newer than the base, oldest first.
    pub fn newer_backups(&self) -> Result<Vec<Backup>, BackupError> {
        let mut all = Backup::all_in(&self.base.store, &self.base.root)?;
        all.retain(|backup| backup.original_name() > self.base.original_name());
        Ok(all)
    }

    /// Gives another backup the keys of this restore.
    pub fn unlock(&self, backup: Backup) -> Result<Backup, BackupError> {
        backup.with_keys(self.base.keys.clone())
    }

    /// One line for each artifact that a restore lacks because the cluster had lost it.
    pub fn missing_files(&self) -> impl Iterator<Item = String> {
        let manifests = [&self.base]
            .into_iter()
            .chain(&self.next)
            .map(|backup| &backup.manifest);
        let mut missing: BTreeMap<_, _> = manifests.clone().flat_map(|manifest| &manifest.missing).collect();
        missing.retain(|sha256, _| {
            !manifests
                .clone()
                .any(|manifest| manifest.files.contains_key(*sha256))
        });
        missing.into_iter().map(describe_missing)
    }

    /// A group's verified log pages, starting at its snapshot.
    pub fn log(&self, group: u64) -> impl Iterator<Item = io::Result<v1::LogPage>> {
        let backup = self.next.as_ref().unwrap_or(&self.base);
        let snapshot = backup.manifest.groups.get(&group);
        let before = match snapshot {
            Some(snapshot) if self.next.is_some() => snapshot.log_before.as_slice(),
            _ => &[],
        };
        let pages = before
            .iter()
            .chain(snapshot.into_iter().flat_map(|snapshot| &snapshot.log_after));
        pages.map(move |page| backup.page(page))
    }
}

impl Backup {
    fn page(&self, page: &BackupChunk) -> io::Result<v1::LogPage> {
        let path = self.stored_file(&page.sha256);
        let mut content = Vec::new();
        self.read(&path)?.take(page.bytes + 1).read_to_end(&mut content)?;
        let actual = Digest::of(&content).to_string();
        if actual != page.sha256 {
            return Err(io::Error::other(format!(
                "`{}` is corrupt: it hashes to {actual}",
                path.display()
            )));
        }
        v1::LogPage::decode(content.as_slice()).map_err(io::Error::other)
    }
}
