//! `covey backup`: creates and manages cluster backups in a directory or bucket.

mod artifacts;
mod group_file;
mod logs;
mod replacement;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use covey_backup::encryption::{KeyFile, Keys};
use covey_backup::shelf::{self, BackupBlobs};
use covey_backup::store::Store;
use covey_backup::{Backup, FORMAT, Group, Manifest, describe_missing};
use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, print_notice, timestamp_json};
use covey_cli_core::progress;
use covey_client::Client;
use covey_files::format_timestamp;
use covey_proto::v1;
use covey_proto::v1::backup_part::Part;

use crate::access::Access;
use artifacts::References;
use group_file::IncomingGroupFile;
pub(super) use replacement::Replacement;

/// Subcommands of `covey backup`.
#[derive(Debug, clap::Subcommand)]
pub enum BackupCommand {
    /// Back up a running cluster to a directory or S3 bucket
    #[command(after_help = "Examples:\n  \
        covey backup create /backups/fraud --backup-key-file backup.key\n  \
        covey backup create s3://backups/fraud --backup-key-file backup.key\n  \
        covey backup create /backups/fraud --backup-key-file <(vault kv get -field=key secret/covey)\n\n\
        A backup includes every write acknowledged before it started. Backups are incremental: data\n\
        already stored at the destination is reused. Without --backup-key-file, anyone with access to the\n\
        backup can read it, including any personal data.\n\n\
        Configure S3 with AWS_ENDPOINT_URL, AWS_REGION, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.")]
    Create {
        /// Destination directory or s3://BUCKET/PREFIX, which can hold multiple backups
        folder: PathBuf,
        #[command(flatten)]
        key: KeyFile,
        /// Exit with 0 even if the cluster has lost artifacts; the backup saves everything else either way
        #[arg(long)]
        allow_missing: bool,
    },
    /// List the backups in a directory or S3 bucket
    #[command(after_help = "Examples:\n  covey backup list /backups/fraud")]
    List {
        /// Backup directory or s3://BUCKET/PREFIX
        folder: PathBuf,
    },
    /// Read an entire backup and report missing or corrupt data
    #[command(after_help = "Examples:\n  \
        covey backup verify /backups/fraud                           verify the latest backup\n  \
        covey backup verify /backups/fraud/2026-12-20T21-40-16Z")]
    Verify {
        /// Path or s3://BUCKET/PREFIX of a backup, or of a directory of backups
        backup: PathBuf,
        #[command(flatten)]
        key: KeyFile,
        /// Exit with 0 even if the backup lacks artifacts that the cluster had lost
        #[arg(long)]
        allow_missing: bool,
    },
    /// Delete a backup and any data that no other backup references
    #[command(after_help = "Examples:\n  covey backup remove /backups/fraud/2026-12-20T21-40-16Z")]
    Remove {
        /// Path of the backup to delete
        backup: PathBuf,
    },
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
                let begun_at = covey_cli_core::clock::now().micros();
                let name = create(&client, (&folder, &keys), LogHistory::Included).await?;
                let backup = Backup::open(&folder.join(name))?;
                card(&backup).print(access.output);
                report_missing(&backup, allow_missing)?;
                let as_of = backup.manifest.cut_micros.unwrap_or(begun_at);
                super::alert::report_backup(&client, &backup.manifest.cluster.0, as_of).await;
                print_notice(&format!(
                    "next: covey restore {} --data-dir NEW creates a cluster from it",
                    folder.join(&backup.name).display()
                ));
                Ok(())
            }
            Self::List { folder } => list(&folder, access.output),
            Self::Verify {
                backup,
                key,
                allow_missing,
            } => {
                let backup = Backup::open(&backup)?.with_keys(key.read()?)?;
                verify(&backup, access.output)?;
                report_missing(&backup, allow_missing)
            }
            Self::Remove { backup } => remove(&backup),
        }
    }
}

/// Lists the artifacts that a backup lacks, and fails if there are any unless that is `allowed`.
fn report_missing(backup: &Backup, allowed: bool) -> Result<(), CliError> {
    let missing = &backup.manifest.missing;
    missing
        .iter()
        .for_each(|file| print_notice(&describe_missing(file)));
    if missing.is_empty() || allowed {
        return Ok(());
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
}

fn list(directory: &Path, output: Output) -> Result<(), CliError> {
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
    ]);
    let all = Backup::all(directory)?;
    for backup in &all {
        let previous = all
            .iter()
            .find(|previous| backup.manifest.continues.as_ref() == Some(&previous.name));
        let [from, until] = [previous.unwrap_or(backup), backup]
            .map(|entry| timestamp_json(entry.manifest.cut_micros.unwrap_or(0)));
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
        ]);
    }
    listing.print(output);
    Ok(())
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
    let freed = shelf::remove(&backup)?;
    print_notice(&format!(
        "backup `{}` is deleted; {freed} bytes freed",
        backup.name
    ));
    Ok(())
}

/// Whether a backup includes the logs since the previous one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LogHistory {
    Included,
    Omitted,
}

/// Writes a backup and returns its name.
async fn create(
    client: &Client,
    (root, keys): (&Path, &Keys),
    history: LogHistory,
) -> Result<String, CliError> {
    let begun_at = format_timestamp(covey_cli_core::clock::now().micros());
    // Some file systems do not allow colons in names.
    let name = begun_at
        .split('.')
        .next()
        .unwrap_or_default()
        .trim_end_matches('Z')
        .replace(':', "-")
        + "Z";
    let (store, path) = (Store::for_path(root)?, root.join(&name));
    if Backup::exists_at(&store, &path)? {
        let message = format!("backup `{name}` already exists for this second");
        return Err(CliError::unavailable(message, "retry the command"));
    }
    store.begin(&path)?;
    let blobs = BackupBlobs::new(&store, root, keys);
    let mut writer = BackupWriter::new(&blobs);
    let catalog = writer.copy_all_groups(client).await?;
    let cut_micros = writer.cut(client).await?;
    let current = writer.artifacts.digests();
    if cut_micros.is_none() {
        print_notice(
            "a log could not be read to its end, so the groups in this backup are from different points in time",
        );
    }
    let is_predecessor = |earlier: &Backup| {
        earlier.manifest.cluster.0 == catalog.cluster_id && earlier.manifest.cut_micros.is_some()
    };
    let mut continues = None;
    // An earlier backup that cannot be read must not prevent this one.
    if let Some(earlier) = Backup::all(root).into_iter().flatten().rfind(is_predecessor)
        && history == LogHistory::Included
        && cut_micros.is_some()
    {
        match writer.continue_from(client, &earlier).await? {
            true => continues = Some(earlier.name),
            false => print_notice(
                "the logs do not reach back to the previous backup, so point-in-time restore between the two is not possible",
            ),
        }
    }
    let downloaded = writer.artifacts.download(client, &blobs, &current).await?;
    let manifest = Manifest {
        format: FORMAT,
        cluster: (catalog.cluster_id, catalog.cluster_name),
        cluster_version: catalog.cluster_version,
        begun_at,
        groups: writer.groups,
        files: downloaded.files,
        missing: downloaded.missing,
        key: keys.current_id(),
        added: downloaded.added + writer.added.values().sum::<u64>(),
        cut_micros,
        continues,
    };
    store.complete(&path, &manifest)?;
    Ok(name)
}

/// A backup in progress.
struct BackupWriter<'a> {
    blobs: &'a BackupBlobs<'a>,
    /// The bytes of each group that earlier backups did not have.
    added: BTreeMap<u64, u64>,
    groups: BTreeMap<u64, Group>,
    artifacts: References,
}

impl<'a> BackupWriter<'a> {
    fn new(blobs: &'a BackupBlobs<'a>) -> Self {
        Self {
            blobs,
            added: BTreeMap::new(),
            groups: BTreeMap::new(),
            artifacts: References::default(),
        }
    }

    /// Copies every group. The control group goes last, so that it contains everything that the others refer to. It lists the
    /// groups, and is copied again if new ones have appeared.
    async fn copy_all_groups(&mut self, client: &Client) -> Result<v1::BackupEnd, CliError> {
        const CONTROL: u64 = 0;
        let request = v1::ListGroupsRequest { all_nodes: true };
        let replicas = client.cluster().list_groups(request).await?.into_inner().replicas;
        let known = replicas.iter().map(|replica| replica.group);
        let mut missing: BTreeSet<u64> = known.filter(|group| *group != CONTROL).collect();
        loop {
            for group in missing {
                self.copy_group(client, group).await?;
            }
            let catalog = self.copy_group(client, CONTROL).await?;
            let current = catalog.groups.iter().copied();
            missing = current.filter(|group| !self.groups.contains_key(group)).collect();
            if missing.is_empty() {
                return Ok(catalog);
            }
        }
    }

    /// Copies a group, replacing any earlier copy.
    async fn copy_group(&mut self, client: &Client, group: u64) -> Result<v1::BackupEnd, CliError> {
        let operation = format!("copying group g{group}");
        let bar = progress::counter(&operation);
        let request = v1::BackupGroupRequest { group };
        let mut parts = client.cluster().backup_group(request).await?.into_inner();
        let (mut files, mut open) = (Vec::new(), None::<IncomingGroupFile<'_>>);
        loop {
            let part = parts.message().await;
            let part = part.map_err(|status| CliError::from(status).during(&operation))?;
            let part = part.unwrap_or_default();
            match part.part {
                Some(Part::Data(data)) => {
                    let Some(open) = &mut open else {
                        return Err(truncated_stream(&operation));
                    };
                    open.write(&data)?;
                    bar.inc(data.len() as u64);
                }
                Some(Part::File(file)) => {
                    files.extend(open.take().map(IncomingGroupFile::finish).transpose()?);
                    open = Some(IncomingGroupFile::begin(self.blobs, file));
                }
                Some(Part::Artifact(artifact)) => self.artifacts.add(artifact, part.artifact_owner),
                Some(Part::End(end)) => {
                    files.extend(open.take().map(IncomingGroupFile::finish).transpose()?);
                    let (files, added): (Vec<_>, Vec<u64>) = files.into_iter().unzip();
                    self.added.insert(group, added.iter().sum());
                    let copy = Group {
                        index: end.index,
                        applied: hex::encode(&end.applied),
                        files,
                        ..Group::default()
                    };
                    self.groups.insert(group, copy);
                    return Ok(end);
                }
                None => return Err(truncated_stream(&operation)),
            }
        }
    }
}

fn truncated_stream(operation: &str) -> CliError {
    CliError::unavailable(
        format!("{operation}: the node closed the stream early"),
        "retry the command",
    )
}
