//! Replaces the backups in a directory with a new one, so that none contains erased data.
//!
//! Invariants: no backup is deleted until the new one is verified, and an encrypted backup is never replaced by a plaintext one.

use std::path::PathBuf;

use covey_backup::encryption::{KeyFile, Keys};
use covey_backup::{Backup, describe_missing, shelf};
use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;
use covey_client::Client;

use super::{LogHistory, create};

/// A directory whose backups can be replaced.
pub(in crate::commands) struct Replacement {
    directory: PathBuf,
    keys: Keys,
}

impl Replacement {
    /// Validates the directory and key before anything is erased.
    pub(in crate::commands) fn new(directory: PathBuf, key: &KeyFile) -> Result<Self, CliError> {
        let keys = key.read()?;
        let backups = Backup::all(&directory)?;
        if keys.current_id().is_none() && backups.iter().any(|backup| backup.manifest.key.is_some()) {
            return Err(CliError::usage(
                format!(
                    "nothing was erased, because the backups in `{}` are encrypted",
                    directory.display()
                ),
                "pass the key for the new one with --backup-key-file",
            ));
        }
        Ok(Self { directory, keys })
    }

    /// Creates the new backup, deletes the cluster's earlier ones and reports each outcome.
    pub(in crate::commands) async fn run(self, client: &Client) -> Result<(), CliError> {
        let new = create(client, &self.directory, &self.keys, LogHistory::Omitted).await?;
        let name = &new.name;
        if let Some(error) = new.find_problems(&|_| {}).first() {
            let message =
                format!("the new backup `{name}` is corrupt, so the earlier ones were kept: {error}");
            return Err(CliError::rejected(
                message,
                "create a backup in another directory, and delete this one",
            ));
        }
        print_notice(&format!("created backup `{name}`"));
        if !new.manifest.missing_groups.is_empty() {
            return Err(CliError::rejected(
                format!(
                    "not erased: the earlier backups, because `{name}` lacks {}",
                    new.manifest.missing_group_names()
                ),
                "recover those groups, then repeat the command",
            ));
        }
        for file in &new.manifest.missing {
            print_notice(&describe_missing(file));
        }
        // The name of a scheduled backup from the same second has a suffix, so it sorts after the new one.
        let earlier = Backup::all(&self.directory)?.into_iter().filter(|backup| {
            backup.name != *name && (backup.name < *name || backup.name.starts_with(name.as_str()))
        });
        for backup in earlier {
            if backup.manifest.cluster.0 != new.manifest.cluster.0 {
                print_notice(&format!(
                    "not erased: backup `{}`, which is from another cluster or from this one before a restore",
                    backup.name
                ));
                continue;
            }
            if new
                .manifest
                .missing
                .keys()
                .any(|sha256| backup.manifest.files.contains_key(sha256))
            {
                return Err(CliError::rejected(
                    format!(
                        "not erased: backup `{}` and later ones, because it holds an artifact that the cluster has lost",
                        backup.name
                    ),
                    "recover the artifact from it, then delete the earlier backups with `covey backup remove`",
                ));
            }
            if let Some(other) = shelf::remove(&backup)?.deferred_by {
                return Err(CliError::rejected(
                    format!(
                        "not erased: the data of backup `{}`, because `{other}` is being written and may reuse it",
                        backup.name
                    ),
                    "repeat the command when that backup has ended",
                ));
            }
            print_notice(&format!("backup `{}` is deleted", backup.name));
        }
        Ok(())
    }
}
