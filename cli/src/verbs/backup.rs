//! `covey backup`: creates and manages cluster backups in a directory or bucket.

mod artifacts;
mod group_file;
mod logs;
mod replacement;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use covey_backup::sealed::{KeyFile, Keys};
use covey_backup::shelf::{self, Shelf};
use covey_backup::store::Store;
use covey_backup::{Backup, FORMAT, Group, Manifest, describe_missing};
use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, moment, remark};
use covey_cli_core::progress;
use covey_client::Client;
use covey_files::moment_text;
use covey_proto::v1;
use covey_proto::v1::backup_part::Part;

use crate::access::Access;
use artifacts::References;
use group_file::Receiving;
pub(super) use replacement::Replacement;

/// Subcommands of `covey backup`.
#[derive(Debug, clap::Subcommand)]
pub enum BackupVerb {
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

impl BackupVerb {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        match self {
            Self::Create {
                folder,
                key,
                allow_missing,
            } => {
                let keys = key.read()?;
                let client = access.connect().await?;
                let name = create(&client, (&folder, &keys), Past::Kept).await?;
                let backup = Backup::open(&folder.join(name))?;
                card(&backup).print(access.output);
                report_missing(&backup, allow_missing)?;
                remark(&format!(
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
    missing.iter().for_each(|file| remark(&describe_missing(file)));
    if missing.is_empty() || allowed {
        return Ok(());
    }
    Err(CliError::refused(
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

fn list(folder: &Path, output: Output) -> Result<(), CliError> {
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
    let all = Backup::all(folder)?;
    for backup in &all {
        let before = all
            .iter()
            .find(|before| backup.manifest.continues.as_ref() == Some(&before.name));
        let [from, until] =
            [before.unwrap_or(backup), backup].map(|of| moment(of.manifest.cut_micros.unwrap_or(0)));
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
    let faults = backup.faults(&|bytes| bar.inc(bytes));
    bar.finish_and_clear();
    card(backup).with("intact", faults.is_empty()).print(output);
    if faults.is_empty() {
        return Ok(());
    }
    faults.iter().for_each(|fault| remark(fault));
    Err(CliError::refused(
        format!("backup `{}` is corrupt in {} places", backup.name, faults.len()),
        "use another backup, and create a new one",
    ))
}

fn remove(path: &Path) -> Result<(), CliError> {
    let backup = Backup::open(path)?;
    if path.file_name().is_none_or(|name| name != backup.name.as_str()) {
        let next = format!("specify one, such as {}", path.join(&backup.name).display());
        return Err(CliError::usage(
            format!("`{}` is not a single backup", path.display()),
            next,
        ));
    }
    let freed = shelf::remove(&backup)?;
    remark(&format!(
        "backup `{}` is deleted; {freed} bytes freed",
        backup.name
    ));
    Ok(())
}

/// Whether a backup includes the logs since the previous one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Past {
    Kept,
    LeftOut,
}

/// Writes a backup and returns its name.
async fn create(client: &Client, (root, keys): (&Path, &Keys), past: Past) -> Result<String, CliError> {
    let begun_at = moment_text(covey_cli_core::clock::now().micros());
    // Some file systems do not allow colons in names.
    let name = begun_at
        .split('.')
        .next()
        .unwrap_or_default()
        .trim_end_matches('Z')
        .replace(':', "-")
        + "Z";
    let (store, path) = (Store::of(root)?, root.join(&name));
    if Backup::is_in(&store, &path)? {
        let what = format!("backup `{name}` already exists for this second");
        return Err(CliError::unavailable(what, "retry the command"));
    }
    store.begin(&path)?;
    let shelf = Shelf::new(&store, root, keys);
    let mut taken = Taken::new(&shelf);
    let catalog = taken.all(client).await?;
    let cut_micros = taken.cut(client).await?;
    let current = taken.artifacts.digests();
    if cut_micros.is_none() {
        remark("a log could not be read to its end, so the groups in this backup are from different points in time");
    }
    let follows = |earlier: &Backup| {
        earlier.manifest.cluster.0 == catalog.cluster_id && earlier.manifest.cut_micros.is_some()
    };
    let mut continues = None;
    // An earlier backup that cannot be read must not prevent this one.
    if let Some(earlier) = Backup::all(root).into_iter().flatten().rfind(follows)
        && past == Past::Kept
        && cut_micros.is_some()
    {
        match taken.continue_from(client, &earlier).await? {
            true => continues = Some(earlier.name),
            false => remark(
                "the logs do not reach back to the previous backup, so point-in-time restore between the two is not possible",
            ),
        }
    }
    let downloaded = taken.artifacts.download(client, &shelf, &current).await?;
    let manifest = Manifest {
        format: FORMAT,
        cluster: (catalog.cluster_id, catalog.cluster_name),
        cluster_version: catalog.cluster_version,
        begun_at,
        groups: taken.groups,
        files: downloaded.files,
        missing: downloaded.missing,
        key: keys.present(),
        added: downloaded.added + taken.added.values().sum::<u64>(),
        cut_micros,
        continues,
    };
    store.complete(&path, &manifest)?;
    Ok(name)
}

/// A backup in progress.
struct Taken<'a> {
    shelf: &'a Shelf<'a>,
    /// The bytes of each group that earlier backups did not have.
    added: BTreeMap<u64, u64>,
    groups: BTreeMap<u64, Group>,
    artifacts: References,
}

impl<'a> Taken<'a> {
    fn new(shelf: &'a Shelf<'a>) -> Self {
        Self {
            shelf,
            added: BTreeMap::new(),
            groups: BTreeMap::new(),
            artifacts: References::default(),
        }
    }

    /// Copies every group. The control group goes last, so that it contains everything that the others refer to. It lists the
    /// groups, and is copied again if new ones have appeared.
    async fn all(&mut self, client: &Client) -> Result<v1::BackupEnd, CliError> {
        const CONTROL: u64 = 0;
        let request = v1::ListGroupsRequest { all_nodes: true };
        let replicas = client.cluster().list_groups(request).await?.into_inner().replicas;
        let known = replicas.iter().map(|replica| replica.group);
        let mut missing: BTreeSet<u64> = known.filter(|group| *group != CONTROL).collect();
        loop {
            for group in missing {
                self.group(client, group).await?;
            }
            let catalog = self.group(client, CONTROL).await?;
            let there = catalog.groups.iter().copied();
            missing = there.filter(|group| !self.groups.contains_key(group)).collect();
            if missing.is_empty() {
                return Ok(catalog);
            }
        }
    }

    /// Copies a group, replacing any earlier copy.
    async fn group(&mut self, client: &Client, group: u64) -> Result<v1::BackupEnd, CliError> {
        let doing = format!("copying group g{group}");
        let bar = progress::counter(&doing);
        let request = v1::BackupGroupRequest { group };
        let mut parts = client.cluster().backup_group(request).await?.into_inner();
        let (mut files, mut open) = (Vec::new(), None::<Receiving<'_>>);
        loop {
            let part = parts.message().await;
            let part = part.map_err(|status| CliError::from(status).during(&doing))?;
            let part = part.unwrap_or_default();
            match part.part {
                Some(Part::Data(data)) => {
                    let Some(open) = &mut open else {
                        return Err(broken(&doing));
                    };
                    open.write(&data)?;
                    bar.inc(data.len() as u64);
                }
                Some(Part::File(file)) => {
                    files.extend(open.take().map(Receiving::finish).transpose()?);
                    open = Some(Receiving::begin(self.shelf, file));
                }
                Some(Part::Artifact(artifact)) => self.artifacts.add(artifact, part.artifact_owner),
                Some(Part::End(end)) => {
                    files.extend(open.take().map(Receiving::finish).transpose()?);
                    let (files, added): (Vec<_>, Vec<u64>) = files.into_iter().unzip();
                    self.added.insert(group, added.iter().sum());
                    let held = Group {
                        index: end.index,
                        applied: hex::encode(&end.applied),
                        files,
                        ..Group::default()
                    };
                    self.groups.insert(group, held);
                    return Ok(end);
                }
                None => return Err(broken(&doing)),
            }
        }
    }
}

fn broken(doing: &str) -> CliError {
    CliError::unavailable(format!("{doing}: the node closed the stream early"), "retry the command")
}
