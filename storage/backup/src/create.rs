//! Writes a backup of a cluster. The CLI and the backup scheduler differ only in their [`Source`].
//!
//! Invariant: a scheduled backup is read back in full before it is published.

mod artifacts;
mod group_file;
mod increment;
mod logs;
mod writer;

use std::collections::BTreeSet;
use std::path::Path;

use bytes::Bytes;
use covey_files::format_timestamp;
use covey_proto::v1;
use covey_sources::BucketConnections;
use covey_state::{ClusterFeature, ClusterVersion, Timestamp};
use futures::stream::BoxStream;
use tonic::Status;

use crate::encryption::Keys;
use crate::shelf::BackupBlobs;
use crate::store::Store;
use crate::{
    Authenticity, Backup, BackupError, FORMAT, FORMAT_BEFORE_V4, Manifest, Occurrence, UNFINISHED, reuse,
};
use writer::BackupWriter;

/// Separates the time in the name of a scheduled backup from the name of its schedule.
const SCHEDULE_SEPARATOR: char = '_';

/// A streamed response.
pub type Parts<T> = BoxStream<'static, Result<T, Status>>;

/// The cluster that is backed up.
pub trait Source {
    /// The groups that are known to exist. The control group's snapshot may name more.
    fn groups(&self) -> impl Future<Output = Result<BTreeSet<u64>, Status>>;

    /// The data groups that have no quorum, which the backup leaves out.
    fn lost_groups(&self) -> impl Future<Output = Result<BTreeSet<u64>, Status>>;

    /// A snapshot of a group.
    fn export(
        &self,
        request: v1::BackupGroupRequest,
    ) -> impl Future<Output = Result<Parts<v1::BackupPart>, Status>>;

    /// A page of a group's log.
    fn read_log(&self, request: v1::ReadLogRequest) -> impl Future<Output = Result<v1::LogPage, Status>>;

    /// The content of an artifact.
    fn download(&self, artifact: &v1::Artifact) -> impl Future<Output = Result<Parts<Bytes>, Status>>;

    /// Reports a limitation of the backup to the operator.
    fn notice(&self, message: &str);

    /// Fails if the backup must not be published.
    fn check_cancelled(&self) -> Result<(), Status> {
        Ok(())
    }
}

/// Whether a backup includes the logs since the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogHistory {
    /// It does, which allows a point-in-time restore between the two.
    Included,
    /// It does not.
    Omitted,
}

/// Describes the backup to write.
#[derive(Debug, Clone)]
pub struct Request<'a> {
    /// The directory or object store URL that holds all backups.
    pub root: &'a Path,
    /// The node's connections; `None` in a user's command.
    pub connections: Option<&'a BucketConnections>,
    /// The encryption keys; empty for a plaintext backup.
    pub keys: &'a Keys,
    /// Whether to include the logs since the previous backup.
    pub history: LogHistory,
    /// The start time, which names the backup.
    pub begun_at: Timestamp,
    /// For a scheduled backup, the cluster's ID and the due time.
    pub scheduled: Option<(String, Occurrence)>,
}

/// Why a backup was not written.
#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    /// The destination failed.
    #[error(transparent)]
    Storage(#[from] BackupError),
    /// The cluster failed a request.
    #[error("{}", .0.message())]
    Cluster(Status),
    /// The cluster failed during the named operation.
    #[error("{}: {}", .0, .1.message())]
    Interrupted(String, Status),
    /// A retry may succeed, for example because data arrived incomplete.
    #[error("{0}")]
    Transfer(String),
}

impl From<Status> for CreateError {
    fn from(status: Status) -> Self {
        Self::Cluster(status)
    }
}

/// Writes a backup. If an earlier attempt has published the same scheduled backup, returns that one instead.
///
/// It blocks on the destination, so a node must call it on a blocking thread.
pub async fn create(source: &impl Source, request: &Request<'_>) -> Result<Backup, CreateError> {
    let store = Store::connect(request.root, request.connections)?;
    let name = request.name();
    let path = request.root.join(&name);
    if Backup::exists_at(&store, &path)? {
        let message = format!("backup `{name}` already exists for this second");
        return Err(CreateError::Transfer(message));
    }
    let in_progress = store.begin(&path)?;
    let written = write(source, request, &store).await;
    drop(in_progress);
    // If this fails too, the first error is more useful.
    let unmarked = store.abandon(&path);
    let backup = written?;
    unmarked?;
    Ok(backup)
}

/// Cleans up after a call of [`create`] that was dropped before it completed.
pub fn abandon(request: &Request<'_>) -> Result<(), BackupError> {
    Store::connect(request.root, request.connections)?.abandon(&request.root.join(request.name()))
}

async fn write(source: &impl Source, request: &Request<'_>, store: &Store) -> Result<Backup, CreateError> {
    if let Some(published) = take_over(source, request, store)? {
        return Ok(published);
    }
    let was_corrupt = reuse::is_corruption_noted(store, request.root)?;
    let mut backup = Backup {
        manifest: copy(source, request, store).await?,
        store: store.clone(),
        root: request.root.to_owned(),
        name: request.name(),
        keys: request.keys.clone(),
    };
    backup.sign();
    match request.scheduled {
        Some(_) => verify(source, &backup)?,
        None => check_blobs_exist(&backup)?,
    }
    source.check_cancelled()?;
    store.complete(&request.root.join(&backup.name), &backup.manifest)?;
    if was_corrupt {
        reuse::clear_corruption_note(store, request.root)?;
    }
    Ok(backup)
}

/// Keeps earlier attempts of the schedule from completing, and returns the backup if one of them already has.
fn take_over(
    source: &impl Source,
    request: &Request<'_>,
    store: &Store,
) -> Result<Option<Backup>, CreateError> {
    let Some((cluster_id, due)) = &request.scheduled else {
        return Ok(None);
    };
    source.check_cancelled()?;
    let own = request.name();
    for directory in store.directories(request.root)? {
        if let Some(name) = directory.strip_suffix(UNFINISHED)
            && name != own
            && name
                .split_once(SCHEDULE_SEPARATOR)
                .is_some_and(|(_, schedule)| schedule == due.schedule)
        {
            store.abandon(&request.root.join(name))?;
        }
    }
    let is_same =
        |backup: &Backup| backup.manifest.due_micros(cluster_id, &due.schedule) == Some(due.due_micros);
    let is_trusted = |backup: &Backup| {
        request.keys.current_id().is_none()
            || backup.authenticate(request.keys) == Ok(Authenticity::Authenticated)
    };
    // An earlier backup that cannot be read must not prevent this one.
    Ok(Backup::all_in(store, request.root)
        .into_iter()
        .flatten()
        .rfind(|backup| is_same(backup) && is_trusted(backup)))
}

/// Stores the snapshots, logs and artifacts.
async fn copy(source: &impl Source, request: &Request<'_>, store: &Store) -> Result<Manifest, CreateError> {
    let blobs = BackupBlobs::new(store, request.root, request.keys);
    if let Some(newest) = Backup::all_in(store, request.root).unwrap_or_default().pop() {
        blobs.trust(newest.trusted_blobs()?);
    }
    let mut writer = BackupWriter::new(&blobs, source.lost_groups().await?);
    let earlier = match request.history {
        LogHistory::Included => cluster_id(source)
            .await?
            .and_then(|id| predecessor(request, store, &id)),
        LogHistory::Omitted => None,
    };
    writer.base = earlier
        .as_ref()
        .and_then(|earlier| increment::Base::new(earlier, request));
    let catalog = writer.copy_all_groups(source).await?;
    let cut_micros = writer.cut(source).await?;
    let current = writer.artifacts.digests();
    if cut_micros.is_none() {
        source.notice(
            "a log could not be read to its end, so the groups in this backup are from different points in time",
        );
    }
    let mut continues = None;
    if let Some(earlier) = &earlier
        && earlier.manifest.missing_groups.is_empty()
        && cut_micros.is_some()
    {
        if writer.continue_from(source, earlier).await? {
            continues = Some(earlier.original_name());
        } else {
            source.notice(
                "the logs do not reach back to the previous backup, so point-in-time restore between the two is not possible",
            )
        }
    }
    let downloaded = writer.artifacts.download(source, &blobs, &current).await?;
    Ok(Manifest {
        format: if ClusterVersion::new(catalog.cluster_version).supports(ClusterFeature::GroupRecovery) {
            FORMAT
        } else {
            FORMAT_BEFORE_V4
        },
        missing_groups: writer.lost,
        cluster: (catalog.cluster_id, catalog.cluster_name),
        cluster_version: catalog.cluster_version,
        begun_at: format_timestamp(request.begun_at.micros()),
        groups: writer.groups,
        files: downloaded.files,
        missing: downloaded.missing,
        key: request.keys.current_id(),
        added: downloaded.added + writer.added.values().sum::<u64>(),
        cut_micros,
        continues,
        scheduled: request.scheduled.as_ref().map(|(_, due)| due.clone()),
        mac: None,
    })
}

/// The cluster's ID; `None` for release 0.1, which serves no logs.
async fn cluster_id(source: &impl Source) -> Result<Option<String>, Status> {
    match source
        .read_log(v1::ReadLogRequest {
            group: 0,
            first: u64::MAX,
        })
        .await
    {
        Err(status) if status.code() == tonic::Code::Unimplemented => Ok(None),
        page => Ok(Some(page?.cluster_id)),
    }
}

/// The backup that the logs continue from. A schedule continues its own or, if it has none, a manual one, which never expires. It
/// ignores other schedules, because two that depended on each other's backups could never delete any.
fn predecessor(request: &Request<'_>, store: &Store, cluster_id: &str) -> Option<Backup> {
    // An earlier backup that cannot be read must not prevent this one.
    let mut earlier = Backup::all_in(store, request.root).unwrap_or_default();
    earlier.retain(|backup| backup.manifest.cluster.0 == cluster_id && backup.manifest.cut_micros.is_some());
    earlier.retain(|backup| backup.authenticate(request.keys).is_ok());
    let Some((_, due)) = &request.scheduled else {
        return earlier.pop();
    };
    let is_own = |backup: &&Backup| backup.manifest.due_micros(cluster_id, &due.schedule).is_some();
    let is_manual = |backup: &&Backup| backup.manifest.scheduled.is_none();
    let own = earlier.iter().rfind(is_own);
    own.or_else(|| earlier.iter().rfind(is_manual)).cloned()
}

fn verify(source: &impl Source, backup: &Backup) -> Result<(), CreateError> {
    for problem in backup.check_files(&|_| {}) {
        source.check_cancelled()?;
        if let Some(problem) = problem {
            let message = format!("the new backup failed verification: {problem}");
            backup.note_corruption();
            let hint = "the next attempt replaces corrupt data; if this persists, use a new destination";
            return Err(BackupError::rejected(message, hint).into());
        }
    }
    Ok(())
}

/// A removal that was running when the backup began may have deleted a blob that the backup reuses.
fn check_blobs_exist(backup: &Backup) -> Result<(), CreateError> {
    for path in backup.shared_paths() {
        if !backup.store.exists(&path)? {
            let message = format!("`{}` was deleted during the backup", path.display());
            return Err(CreateError::Transfer(message));
        }
    }
    Ok(())
}

impl Request<'_> {
    fn name(&self) -> String {
        let due = self.scheduled.as_ref().map(|(_, due)| due);
        name_of(&format_timestamp(self.begun_at.micros()), due)
    }
}

/// The name of a new backup that begins at this time, in RFC 3339.
pub(crate) fn name_of(begun_at: &str, scheduled: Option<&Occurrence>) -> String {
    let seconds = begun_at.split('.').next().unwrap_or_default();
    // Some file systems do not allow colons in names.
    let time = seconds.trim_end_matches('Z').replace(':', "-");
    match scheduled {
        Some(due) => format!("{time}Z{SCHEDULE_SEPARATOR}{}", due.schedule),
        None => format!("{time}Z"),
    }
}
