//! `covey backup`: creates and manages cluster backups in a directory or bucket.

mod replacement;
mod schedule;
mod source;

use std::path::{Path, PathBuf};

use covey_backup::create::LogHistory;
use covey_backup::encryption::{KeyFile, Keys};
use covey_backup::{Authenticity, Backup, Manifest, describe_missing, shelf};
use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, print_notice, timestamp_json, warn};
use covey_cli_core::progress;

use crate::access::Access;
pub(super) use replacement::Replacement;
use source::create;

/// Subcommands of `covey backup`.
#[derive(Debug, clap::Subcommand)]
pub enum BackupCommand {
    /// Back up a running cluster to a directory or object store
    #[command(after_help = "Examples:\n  \
        covey backup create /backups/fraud --backup-key-file backup.key\n  \
        covey backup create s3://backups/fraud --backup-key-file backup.key\n  \
        covey backup create /backups/fraud --backup-key-file <(vault kv get -field=key secret/covey)\n\n\
        A backup includes every write acknowledged before it started. Backups are incremental: data\n\
        already stored at the destination is reused. Without --backup-key-file, anyone with access to the\n\
        backup can read it, including any personal data.\n\n\
        Configure S3 with COVEY_AWS_PROFILE, or with AWS_ENDPOINT_URL, AWS_REGION, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.\n\
        An http:// endpoint also needs AWS_ALLOW_HTTP=true. gs:// and abfss:// use the GOOGLE_* and AZURE_* variables.")]
    Create {
        /// Destination directory or {s3,gs,abfss}://BUCKET/PREFIX, which can hold multiple backups
        folder: PathBuf,
        #[command(flatten)]
        key: KeyFile,
        /// Exit with 0 even if the cluster has lost artifacts or groups; the backup saves everything else either way
        #[arg(long)]
        allow_missing: bool,
    },
    /// List the backups in a directory or object store
    #[command(after_help = "Examples:\n  covey backup list /backups/fraud")]
    List {
        /// Backup directory or {s3,gs,abfss}://BUCKET/PREFIX
        folder: PathBuf,
        #[command(flatten)]
        key: KeyFile,
    },
    /// Read an entire backup and report missing or corrupt data
    #[command(after_help = "Examples:\n  \
        covey backup verify /backups/fraud                           verify the latest backup\n  \
        covey backup verify /backups/fraud/2026-12-20T21-40-16Z")]
    Verify {
        /// Path or {s3,gs,abfss}://BUCKET/PREFIX of a backup, or of a directory of backups
        backup: PathBuf,
        #[command(flatten)]
        key: KeyFile,
        /// Exit with 0 even if the backup lacks artifacts or groups that the cluster had lost
        #[arg(long)]
        allow_missing: bool,
    },
    /// Delete a backup and any data that no other backup references
    #[command(after_help = "Examples:\n  covey backup remove /backups/fraud/2026-12-20T21-40-16Z")]
    Remove {
        /// Path of the backup to delete
        backup: PathBuf,
    },
    /// Manage the backups that the cluster takes on a schedule
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        covey backup schedule set nightly s3://backups/fraud --cron '0 3 * * *'\n  \
        covey backup schedule list"
    )]
    Schedule(schedule::ScheduleCommand),
}

impl BackupCommand {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        match self {
            Self::Create {
                folder,
                key,
                allow_missing,
            } => {
                let keys = key.read()?;
                let client = access.connect().await?;
                crate::residency::warn_about_copy(&client, "the backup").await;
                let begun_at = covey_cli_core::clock::now().micros();
                let backup = create(&client, &folder, &keys, LogHistory::Included).await?;
                card(&backup).print(access.output);
                report_missing(&backup, allow_missing)?;
                let as_of = backup.manifest.cut_micros.unwrap_or(begun_at);
                if backup.manifest.missing_groups.is_empty() {
                    super::alert::report_backup(&client, &backup.manifest.cluster.0, as_of).await;
                }
                print_notice(&format!(
                    "next: covey restore {} --data-dir NEW creates a cluster from it",
                    folder.join(&backup.name).display()
                ));
                Ok(())
            }
            Self::List { folder, key } => list(&folder, &key.read()?, access.output),
            Self::Verify {
                backup,
                key,
                allow_missing,
            } => {
                let backup = Backup::open(&backup)?.with_keys(key.read()?)?;
                if let Some(note) = backup.authentication_note() {
                    warn(&note);
                }
                verify(&backup, access.output)?;
                report_missing(&backup, allow_missing)
            }
            Self::Remove { backup } => remove(&backup),
            Self::Schedule(command) => command.run(access).await,
        }
    }
}

/// Lists the artifacts and groups that a backup lacks, and fails if there are any unless that is `allowed`.
fn report_missing(backup: &Backup, allowed: bool) -> Result<(), CliError> {
    let missing = &backup.manifest.missing;
    missing
        .iter()
        .for_each(|file| print_notice(&describe_missing(file)));
    let groups = backup.manifest.missing_group_names();
    if !groups.is_empty() {
        print_notice(&format!("not in the backup: {groups}, which had no quorum"));
    }
    if backup.manifest.is_complete() || allowed {
        return Ok(());
    }
    if !groups.is_empty() {
        return Err(CliError::rejected(
            format!(
                "backup `{}` lacks {groups}; the other groups can be restored",
                backup.name
            ),
            "start their nodes or run `covey recover groups`, and back up again; --allow-missing accepts this backup",
        ));
    }
    Err(CliError::rejected(
        format!(
            "backup `{}` lacks the artifacts above, which no reachable node had; everything else can be restored",
            backup.name
        ),
        "run `covey verify` and back up again after recovering the files, or accept the loss with --allow-missing",
    ))
}

fn card(backup: &Backup) -> Card {
    let Manifest {
        cluster: (_, cluster),
        groups,
        files,
        ..
    } = &backup.manifest;
    Card::default()
        .with("backup", backup.name.clone())
        .with("cluster", cluster.clone())
        .with("groups", groups.len())
        .with("files", files.len())
        .with("bytes", backup.manifest.bytes())
        .with("bytes added", backup.manifest.added)
        .with("files missing", backup.manifest.missing.len())
        .with("groups missing", backup.manifest.missing_groups.len())
}

/// Lists all backups, then fails if a manifest failed authentication.
fn list(directory: &Path, keys: &Keys, output: Output) -> Result<(), CliError> {
    let mut listing = Listing::new(&[
        "backup",
        "cluster",
        "groups",
        "files",
        "bytes",
        "bytes added",
        "from",
        "until",
        "files missing",
        "manifest",
        "groups missing",
    ]);
    let mut outcome = Ok(());
    let all = Backup::all(directory)?;
    for backup in &all {
        let previous = all.iter().find(|previous| backup.continues_from(previous));
        let [from, until] = [previous.unwrap_or(backup), backup]
            .map(|entry| timestamp_json(entry.manifest.cut_micros.unwrap_or(0)));
        let manifest = match backup.authenticate(keys) {
            Ok(Authenticity::Authenticated) => "authenticated",
            Ok(Authenticity::Unchecked) => "unchecked",
            Ok(Authenticity::Unauthenticated) => "unauthenticated",
            Err(error) => {
                outcome = Err(CliError::from(error));
                "invalid"
            }
        };
        listing.row([
            backup.name.clone().into(),
            backup.manifest.cluster.1.clone().into(),
            backup.manifest.groups.len().into(),
            backup.manifest.files.len().into(),
            backup.manifest.bytes().into(),
            backup.manifest.added.into(),
            from,
            until,
            backup.manifest.missing.len().into(),
            manifest.into(),
            backup.manifest.missing_groups.len().into(),
        ]);
    }
    listing.print(output);
    outcome
}

fn verify(backup: &Backup, output: Output) -> Result<(), CliError> {
    let bar = progress::bar(backup.manifest.bytes(), "reading");
    let errors = backup.find_problems(&|bytes| bar.inc(bytes));
    bar.finish_and_clear();
    card(backup).with("intact", errors.is_empty()).print(output);
    if errors.is_empty() {
        return Ok(());
    }
    errors.iter().for_each(|error| print_notice(error));
    Err(CliError::rejected(
        format!("backup `{}` is corrupt in {} places", backup.name, errors.len()),
        "use another backup, and create a new one",
    ))
}

fn remove(path: &Path) -> Result<(), CliError> {
    let backup = Backup::open(path)?;
    if path.file_name().is_none_or(|name| name != backup.name.as_str()) {
        let hint = format!("specify one, such as {}", path.join(&backup.name).display());
        return Err(CliError::usage(
            format!("`{}` is not a single backup", path.display()),
            hint,
        ));
    }
    let shelf::Removed { freed, deferred_by } = shelf::remove(&backup)?;
    print_notice(&format!(
        "backup `{}` is deleted; {freed} bytes freed",
        backup.name
    ));
    if let Some(other) = deferred_by {
        print_notice(&format!(
            "backup `{other}` is being written and may reuse its data, so the next removal frees the rest"
        ));
    }
    Ok(())
}
