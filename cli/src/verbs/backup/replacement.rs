//! Replaces the backups in a folder by a new one, so that none holds what was erased before.
//!
//! Invariants: no backup is deleted before the new one has been read and found whole; an encrypted one is not replaced by a plain one.

use std::path::PathBuf;

use covey_backup::sealed::{KeyFile, Keys};
use covey_backup::{Backup, describe_missing, shelf};
use covey_cli_core::error::CliError;
use covey_cli_core::output::remark;
use covey_client::Client;

use super::{Past, create};

/// A folder whose backups can be replaced.
pub(in crate::verbs) struct Replacement {
    folder: PathBuf,
    keys: Keys,
}

impl Replacement {
    /// Checks what can be checked before anything is erased.
    pub(in crate::verbs) fn of(folder: PathBuf, key: &KeyFile) -> Result<Self, CliError> {
        let (keys, backups) = (key.read()?, Backup::all(&folder)?);
        if keys.present().is_none() && backups.iter().any(|backup| backup.manifest.key.is_some()) {
            return Err(CliError::usage(
                format!("the backups in `{}` are encrypted", folder.display()),
                "give the key for the new one with --backup-key-file",
            ));
        }
        Ok(Self { folder, keys })
    }

    /// Makes the new backup, deletes the earlier ones of its cluster, and says what became of each.
    pub(in crate::verbs) async fn carry_out(self, client: &Client) -> Result<(), CliError> {
        let name = create(client, (&self.folder, &self.keys), Past::LeftOut).await?;
        let new = Backup::open(&self.folder.join(&name))?.with_keys(self.keys)?;
        if let Some(fault) = new.faults(&|_| {}).first() {
            let what = format!("the new backup `{name}` is damaged, so the earlier ones stay: {fault}");
            return Err(CliError::refused(
                what,
                "make a backup in another folder, and delete this one",
            ));
        }
        remark(&format!("backup `{name}` is new"));
        for file in &new.manifest.missing {
            remark(&describe_missing(file));
        }
        let earlier = Backup::all(&self.folder)?
            .into_iter()
            .filter(|backup| backup.name < name);
        for backup in earlier {
            if backup.manifest.cluster.0 != new.manifest.cluster.0 {
                remark(&format!(
                    "not erased: backup `{}`, which is of another cluster or of this one before a restore",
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
