//! `covey restore`: creates a new cluster from a backup, or restores a part of one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use covey_backup::encryption::Keys;
use covey_backup::store::Store;
use covey_backup::{Backup, RestorePoint};
use covey_cli::access::Access;
use covey_cli::clear_text::{self, ENCRYPT_DIRECTORY};
use covey_cli::suppression_list::{self, ListFiles};
use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, print_notice, warn};
use covey_files::bucket::BucketConnections;
use covey_files::{format_timestamp, parse_timestamp};
use covey_runtime::config::{Config, Options};
use covey_state::Timestamp;

use super::restore_only::Part;
use crate::run::{self, Extent};

/// Options of `covey restore`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey restore /backups/fraud --data-dir new                                restore the latest backup\n  \
    covey restore /backups/fraud/2026-12-20T21-40-16Z --data-dir new\n  \
    covey restore /backups/fraud --as-of 2026-12-20T14:05:00Z --data-dir new   point-in-time recovery\n  \
    covey restore /backups/fraud --suppression-list erased.list --data-dir new\n  \
    covey restore /backups/fraud --only view/payments --as payments_old        into the running cluster\n\n\
    Without --only, the result is a single-node cluster, which new nodes can join as usual. It has a\n\
    new cluster ID, so members of the original cluster cannot participate. Stop the original cluster\n\
    first if clients could still write to it.")]
pub(super) struct Restore {
    /// Path or {s3,gs,abfss}://BUCKET/PREFIX of a backup, or of a directory of backups
    backup: PathBuf,
    /// Restore the cluster to this point in time, which must fall between two backups in the directory
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp)]
    as_of: Option<Timestamp>,
    #[command(flatten)]
    part: Part,
    /// Restore no data groups. Let more nodes join, then load the groups onto them with `covey recover groups --from-backup`
    #[arg(long, conflicts_with = "only")]
    catalog_only: bool,
    #[command(flatten)]
    lists: ListFiles,
    /// Do not apply the erasures that a newer backup in the same directory records, for example to undo one
    #[arg(long)]
    ignore_newer_erasures: bool,
    #[command(flatten)]
    regions: run::RegionCheck,
    #[command(flatten)]
    options: Options,
}

impl Restore {
    pub(super) async fn run(self, access: &Access) -> Result<(), CliError> {
        let config = Config::resolve(self.options).map_err(tonic::Status::from)?;
        let key_file = config.backup_key_file.as_deref();
        let keys = key_file.map(Keys::read).transpose()?.unwrap_or_default();
        let connections =
            Some(config.connections.buckets()).filter(|it| **it != BucketConnections::default());
        let store = Store::connect(&self.backup, connections)?;
        let point = match self.as_of {
            Some(at) => RestorePoint::between(&store, &self.backup, at, keys)?,
            None => RestorePoint::from_backup(&store, &self.backup, keys)?,
        };
        warn_about_point(&store, &self.backup, &point);
        warn_about_other_clusters(&store, &self.backup, &point);
        let erasures = run::Erasures {
            list: self.lists.read()?,
            follows_newer_backups: !self.ignore_newer_erasures,
        };
        if self.part.is_set() {
            return self.part.run(access, &point, erasures, self.regions).await;
        }
        if config.key.is_none() && point.backups().any(|backup| backup.manifest.key.is_some()) {
            clear_text::warn_about("the backup is encrypted", "the restored data", ENCRYPT_DIRECTORY);
        }
        let data_dir = config.data_dir.display().to_string();
        let extent = if self.catalog_only { Extent::Catalog } else { Extent::Everything };
        let restored = run::restore(&config, &point, erasures, self.regions, extent)
            .await
            .map_err(|error| {
                CliError::rejected(
                    format!("{error:#}"),
                    "fix the error and repeat the command, or choose another --data-dir",
                )
            })?;
        let card = Card::default()
            .with("backup", point.base.name.clone())
            .with("as of", point.at.map(|at| format_timestamp(at.micros())))
            .with("cluster", restored.identity.cluster_id.to_string())
            .with("node", restored.identity.node_id.to_string())
            .with("data dir", data_dir.clone());
        suppression_list::print(card, restored.imported.as_ref(), access.output);
        restored.notices.iter().for_each(|line| print_notice(line));
        point.missing_files().for_each(|line| print_notice(&line));
        print_notice(&format!(
            "next: covey start --data-dir {data_dir}, with the same options"
        ));
        if !restored.missing.is_empty() {
            let groups = Vec::from_iter(restored.missing.iter().map(ToString::to_string)).join(", ");
            print_notice(&format!(
                "not restored: {groups}. Once all nodes have joined, load them with `covey recover groups --from-backup BACKUPS --accept-loss`"
            ));
        }
        Ok(())
    }
}

/// Warns if the point was chosen among the backups of several clusters. A restored copy can write to the directory of its original.
fn warn_about_other_clusters(store: &Store, path: &Path, point: &RestorePoint) {
    let (chosen, _) = &point.base.manifest.cluster;
    let mut newest_by_cluster = BTreeMap::new();
    for backup in Backup::all_at(store, path).unwrap_or_default() {
        newest_by_cluster.insert(backup.manifest.cluster.0, backup.name);
    }
    newest_by_cluster.remove(chosen);
    for (other, newest) in newest_by_cluster {
        warn(&format!(
            "restoring `{}` of cluster {chosen}, but `{}` also holds backups of cluster {other}; to restore from those, give the path `{}`",
            point.base.name,
            path.display(),
            path.join(newest).display()
        ));
    }
}

/// Warns about manifests without a MAC, and about a newer backup that was passed over.
fn warn_about_point(store: &Store, path: &Path, point: &RestorePoint) {
    for note in point.backups().filter_map(Backup::authentication_note) {
        warn(&note);
    }
    if let Ok(newest) = Backup::open_in(store, path)
        && point.next.is_none()
        && newest.name != point.base.name
    {
        let name = &newest.name;
        let groups = newest.manifest.missing_group_names();
        warn(&format!(
            "the newer backup `{name}` lacks {groups}; name it to restore its other groups"
        ));
    }
}
