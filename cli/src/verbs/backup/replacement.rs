//! Replaces the backups in a directory with a new one, so that none contains erased data.
//!
//! Invariants: no backup is deleted until the new one is verified, and an encrypted backup is never replaced by a plaintext one.

use std::path::PathBuf;

use covey_backup::sealed::{KeyFile, Keys};
use covey_backup::{Backup, describe_missing, shelf};
use covey_cli_core::error::CliError;
use covey_cli_core::output::remark;
use covey_client::Client;

use super::{Past, create};

/// A directory whose backups can be replaced.
pub(in crate::verbs) struct Replacement {
    folder: PathBuf,
    keys: Keys,
}

impl Replacement {
    /// Validates the directory and key before anything is erased.
    pub(in crate::verbs) fn of(folder: PathBuf, key: &KeyFile) -> Result<Self, CliError> {
        let (keys, backups) = (key.read()?, Backup::all(&folder)?);
        if keys.present().is_none() && backups.iter().any(|backup| backup.manifest.key.is_some()) {
            return Err(CliError::usage(
                format!("the backups in `{}` are encrypted", folder.display()),
                "pass the key for the new one with --backup-key-file",
            ));
        }
        Ok(Self { folder, keys })
    }

    /// Creates the new backup, deletes the cluster's earlier ones and reports each outcome.
    pub(in crate::verbs) async fn carry_out(self, client: &Client) -> Result<(), CliError> {
        let name = create(client, (&self.folder, &self.keys), Past::LeftOut).await?;
        let new = Backup::open(&self.folder.join(&name))?.with_keys(self.keys)?;
        if let Some(fault) = new.faults(&|_| {}).first() {
            let what = format!("the new backup `{name}` is corrupt, so the earlier ones were kept: {fault}");
            return Err(CliError::refused(
                what,
                "create a backup in another directory, and delete this one",
            ));
        }
        remark(&format!("created backup `{name}`"));
        for file in &new.manifest.missing {
            remark(&describe_missing(file));
        }
        let earlier = Backup::all(&self.folder)?
            .into_iter()
            .filter(|backup| backup.name < name);
        for backup in earlier {
            if backup.manifest.cluster.0 != new.manifest.cluster.0 {
                remark(&format!(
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
                return Err(CliError::refused(
                    format!(
                        "not erased: backup `{}` and later ones, because it holds an artifact that the cluster has lost",
                        backup.name
                    ),
                    "recover the artifact from it, then delete the earlier backups with `covey backup remove`",
                ));
            }
            shelf::remove(&backup)?;
            remark(&format!("backup `{}` is deleted", backup.name));
        }
        Ok(())
    }
}
