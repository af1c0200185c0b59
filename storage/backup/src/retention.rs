//! Deletes the expired backups of a schedule.
//!
//! Invariants: manual backups and those of other schedules and clusters are never deleted. Neither is the backup that was just
//! written, the schedule's newest one that lacks nothing or has one point in time, nor one that a kept backup depends on.

use std::collections::BTreeSet;
use std::path::Path;

use covey_sources::BucketConnections;
use covey_state::Timestamp;

use crate::encryption::Keys;
use crate::store::Store;
use crate::{Authenticity, Backup, BackupError, shelf};

/// Selects the backups of a schedule to keep.
#[derive(Debug, Clone, Copy)]
pub struct Retention<'a> {
    pub cluster_id: &'a str,
    /// The name of the schedule.
    pub schedule: &'a str,
    /// The name of the backup that was just written. It is kept even if a wrong clock has dated others later.
    pub written: &'a str,
    /// The number of newest backups to keep. At least one is kept.
    pub keep: usize,
    /// Backups that were due after this time are kept as well.
    pub keep_after: Timestamp,
}

/// Deletes the expired backups in `root` with their unshared data, and returns their names. Deletes nothing if a manifest fails
/// authentication with `keys`.
pub fn prune(
    root: &Path,
    connections: &BucketConnections,
    keys: &Keys,
    retention: &Retention<'_>,
) -> Result<Vec<String>, BackupError> {
    let store = Store::connect(root, Some(connections))?;
    let all = Backup::all_in(&store, root)?;
    let mut authenticated = Vec::new();
    for backup in &all {
        if backup.authenticate(keys)? == Authenticity::Authenticated {
            authenticated.push(backup.clone());
        }
    }
    // Writing a manifest without a MAC needs no key, so such a backup never displaces an authenticated one.
    let displaced = expired(&authenticated, retention);
    let mut names = expired(&all, retention);
    names.retain(|name| displaced.contains(name) || authenticated.iter().all(|backup| backup.name != *name));
    if !names.is_empty() {
        shelf::remove_all(&store, root, &names)?;
    }
    Ok(names.into_iter().map(str::to_owned).collect())
}

fn expired<'a>(all: &'a [Backup], retention: &Retention<'_>) -> BTreeSet<&'a str> {
    // A renamed backup or a copy counts as a manual one.
    let due = |backup: &Backup| {
        let due = backup
            .manifest
            .due_micros(retention.cluster_id, retention.schedule)?;
        (backup.name == backup.original_name()).then_some(due)
    };
    let (mut own, mut kept): (Vec<&Backup>, Vec<&Backup>) =
        all.iter().partition(|backup| due(backup).is_some());
    own.sort_by_key(|backup| due(backup));
    own.reverse();
    // If two attempts have published the same backup, they count once.
    let mut distinct = own.clone();
    distinct.dedup_by_key(|backup| due(backup));
    let is_recent = |backup: &Backup| due(backup) > Some(retention.keep_after.micros());
    for (position, backup) in distinct.into_iter().enumerate() {
        if position < retention.keep.max(1) || is_recent(backup) {
            kept.push(backup);
        }
    }
    let newest_first = || own.iter().copied();
    kept.extend(newest_first().find(|backup| backup.name == retention.written));
    kept.extend(newest_first().find(|backup| backup.manifest.is_complete()));
    kept.extend(newest_first().find(|backup| backup.manifest.cut_micros.is_some()));
    for group in own
        .first()
        .into_iter()
        .flat_map(|newest| &newest.manifest.missing_groups)
    {
        kept.extend(newest_first().find(|backup| backup.manifest.groups.contains_key(group)));
    }
    let mut needed = BTreeSet::new();
    for backup in kept {
        needed.insert(backup.name.as_str());
        // A point-in-time restore starts from the snapshots of the backup before.
        needed.extend(backup.manifest.continues.as_deref());
        for lost in backup.manifest.missing.keys() {
            let holder = own
                .iter()
                .copied()
                .find(|other| other.manifest.files.contains_key(lost));
            needed.extend(holder.map(|other| other.name.as_str()));
        }
    }
    let names = own.into_iter().map(|backup| backup.name.as_str());
    names.filter(|name| !needed.contains(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Manifest, Occurrence};

    /// Backups of the schedule `nightly` with these due times, named `0`, `1` and so on.
    fn backups(due: &[i64]) -> Vec<Backup> {
        let backup = |(number, due_micros): (usize, &i64)| Backup {
            store: Store::Disk,
            root: "/backups".into(),
            name: number.to_string(),
            manifest: Manifest {
                cluster: ("id".to_owned(), "fraud".to_owned()),
                scheduled: Some(Occurrence {
                    schedule: "nightly".to_owned(),
                    due_micros: *due_micros,
                }),
                ..Manifest::default()
            },
            keys: Keys::default(),
        };
        due.iter().enumerate().map(backup).collect()
    }

    fn deleted(all: &[Backup], keep: usize, keep_after: i64) -> String {
        let retention = Retention {
            cluster_id: "id",
            schedule: "nightly",
            written: &all.last().unwrap().name,
            keep,
            keep_after: Timestamp::from_micros(keep_after),
        };
        Vec::from_iter(expired(all, &retention)).join(" ")
    }

    #[test]
    fn backup_is_kept_by_count_or_by_age() {
        let all = backups(&[10, 20, 30, 40]);
        assert_eq!(deleted(&all, 2, 99), "0 1");
        assert_eq!(deleted(&all, 2, 15), "0");
        assert_eq!(deleted(&all, 0, 99), "0 1 2");
    }

    #[test]
    fn new_backup_is_kept_although_another_is_dated_later() {
        assert_eq!(deleted(&backups(&[10, 90, 20]), 1, 99), "0");
    }

    #[test]
    fn last_backup_with_one_point_in_time_is_kept() {
        let mut all = backups(&[10, 20, 30, 40]);
        all[0].manifest.cut_micros = Some(10);
        all[1].manifest.cut_micros = Some(20);
        assert_eq!(deleted(&all, 1, 99), "0 2");
    }

    #[test]
    fn renamed_backup_neither_expires_nor_displaces_another() {
        let mut all = backups(&[10, 20, 30, 40]);
        for renamed in [0, 2] {
            all[renamed].manifest.begun_at = "2026-01-01T00:00:00Z".to_owned();
        }
        assert_eq!(deleted(&all, 2, 99), "");
        assert_eq!(deleted(&all, 1, 99), "1");
    }

    #[test]
    fn duplicate_does_not_displace_an_older_backup() {
        assert_eq!(deleted(&backups(&[10, 20, 20]), 2, 99), "1");
    }

    #[test]
    fn only_backups_of_the_schedule_and_cluster_are_deleted() {
        let mut all = backups(&[10, 20, 30, 40, 50]);
        all[0].manifest.scheduled = None;
        all[1].manifest.cluster.0 = "other".to_owned();
        all[2].manifest.scheduled.as_mut().unwrap().schedule = "hourly".to_owned();
        assert_eq!(deleted(&all, 1, 99), "3");
    }

    #[test]
    fn base_of_a_kept_or_manual_backup_is_kept() {
        let mut all = backups(&[10, 20, 30, 40, 50]);
        for (number, backup) in all.iter_mut().skip(1).enumerate() {
            backup.manifest.continues = Some(number.to_string());
        }
        all[1].manifest.scheduled = None;
        assert_eq!(deleted(&all, 1, 99), "2");
    }

    #[test]
    fn last_complete_backup_and_last_copy_of_a_lost_artifact_are_kept() {
        let mut all = backups(&[10, 20, 30, 40, 50]);
        all[0].manifest.files.insert("ab".to_owned(), 1);
        for backup in &mut all[3..] {
            backup
                .manifest
                .missing
                .insert("ab".to_owned(), "a model".to_owned());
        }
        assert_eq!(deleted(&all, 1, 99), "1 3");
    }
}
