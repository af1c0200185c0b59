//! Exports a group for a backup: a consistent snapshot as sorted files, plus the artifacts that it references. See
//! `run/restore.rs` for the restore.
//!
//! Invariants: all writes acknowledged before the call are included; every value is verified, so corrupt data is never exported;
//! only one file is on disk at a time, and the next is written once the caller has read it.

mod incoming;
pub mod log;
pub mod scheduler;
pub mod schedules;
mod source;

use std::collections::BTreeSet;
use std::fs;
use std::io::Read as _;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use covey_cluster::Consistency;
use covey_proto::v1;
use covey_proto::v1::backup_part::Part;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::{Failure, chain};
use covey_state::governance::erasure::files;
use covey_state::machine::clock::GroupClock;
use covey_state::machine::state_reader::Fault;
use covey_state::topology::split::ShardState;
use covey_state::{Digest, GroupId, Key, StateReader as _};
use covey_storage::{GroupState, GroupView, SnapshotFile, StateDb};
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tracing::Instrument as _;
use uuid::Uuid;

pub use self::incoming::{IncomingSnapshot, check_file_name};
use crate::durability;
use crate::splits::wait_until_placed;

/// Bytes of a file in one message.
const PART_BYTES: usize = 1 << 20;
/// The number of parts buffered for the caller.
const BUFFERED_PARTS: usize = 4;
/// The timeout for the replica to apply all writes acknowledged before the call.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// Gives each export a unique directory.
static NEXT_EXPORT_ID: AtomicU64 = AtomicU64::new(0);

type Parts = ReceiverStream<Result<v1::BackupPart, Status>>;
type Sender = mpsc::Sender<Result<v1::BackupPart, Status>>;

/// Exports a group from this node, or else from the nearest one that has it.
pub fn export_group<'a>(
    context: &'a Context,
    caller: &'a Caller,
    request: v1::BackupGroupRequest,
) -> BoxFuture<'a, Result<Parts, Failure>> {
    Box::pin(async move {
        let group = GroupId::new(request.group);
        wait_until_placed(context, caller, group).await?;
        let local_error = match export_local_group(context, caller, request).await {
            Err(failure) => failure,
            exported => return exported,
        };
        let export = |node| async move {
            let mut peer = context.peers.transfer_peer(node)?;
            let reply = peer.backup_group(caller.request(request)).await;
            let reply = reply.map_err(|status| Failure::from_peer(node, status))?;
            Ok(forward(reply.into_inner()))
        };
        let groups = &context.groups;
        let nodes = groups.nearest(group, Consistency::Linearizable);
        groups
            .call_replicas_after(caller, group, local_error, nodes, export)
            .await
    })
}

fn forward(mut parts: tonic::Streaming<v1::BackupPart>) -> Parts {
    let (sender, receiver) = mpsc::channel(BUFFERED_PARTS);
    let forwarding = async move {
        while let Some(part) = parts.next().await {
            // An error means that the caller has closed the stream.
            if sender.send(part).await.is_err() {
                return;
            }
        }
    };
    tokio::spawn(forwarding.in_current_span());
    ReceiverStream::new(receiver)
}

/// Exports a group from the replica on this node.
pub async fn export_local_group(
    context: &Context,
    caller: &Caller,
    request: v1::BackupGroupRequest,
) -> Result<Parts, Failure> {
    let host = context.groups.host();
    let group = GroupId::new(request.group);
    let deadline = caller.deadline.min(Instant::now() + CATCH_UP_TIMEOUT);
    let point = host.read(group, Consistency::Linearizable, deadline).await?;
    let state = context.groups.statedb().group(group);
    let view = state.read();
    if !host.is_read_valid(&point) {
        return Err(Failure::unavailable(format!("group {group}")));
    }
    let end = v1::BackupEnd {
        omitted: request
            .reuse_from
            .map_or(Ok(false), |index| is_reusable(&view, index))?,
        ..end_part(group, point.index, &view)?
    };
    let snapshots = context.config.store_path("snapshots");
    Ok(export(context.groups.statedb(), (state, view), &snapshots, end))
}

/// Whether a snapshot at this index holds nothing that the group has erased, deleted or split off since.
fn is_reusable(view: &GroupView, index: u64) -> Result<bool, Failure> {
    let clock = view
        .get(&Key::Clock)?
        .map(GroupClock::try_from)
        .transpose()
        .map_err(Fault::from)?;
    let removed = clock.map_or(0, |it| it.erased.max(it.deleted.unwrap_or_default().index));
    let cuts = ShardState::read(view)?.map(|it| it.children).unwrap_or_default();
    Ok(removed <= index && cuts.iter().all(|cut| cut.index <= index))
}

/// Streams a state, with temporary files in a subdirectory of `snapshots`. `end` lacks only the encoded log position.
pub fn export(
    statedb: &StateDb,
    (state, view): (GroupState, GroupView),
    snapshots: &Path,
    end: v1::BackupEnd,
) -> Parts {
    let group = state.id();
    let source = Source {
        statedb: statedb.clone(),
        directory: ExportDir::new(snapshots),
        end,
        state,
        view,
    };
    let (parts, receiver) = mpsc::channel(BUFFERED_PARTS);
    let span = tracing::Span::current();
    tokio::task::spawn_blocking(move || {
        let _entered = span.enter();
        if let Err(failure) = source.send(&parts) {
            tracing::warn!(%group, reason = chain(&failure), "failed to export a group for a backup");
            // An error means that the caller has closed the stream and needs no response.
            let _ = parts.blocking_send(Err(failure.into()));
        }
    });
    ReceiverStream::new(receiver)
}

/// The final part, without the encoded log position. It includes cluster metadata, or a data group's splits.
fn end_part(group: GroupId, index: u64, view: &GroupView) -> Result<v1::BackupEnd, Failure> {
    let end = v1::BackupEnd {
        index,
        ..v1::BackupEnd::default()
    };
    if group != GroupId::CONTROL {
        let Some(state) = ShardState::read(view)? else {
            return Ok(end);
        };
        return Ok(v1::BackupEnd {
            groups: state.children.iter().map(|cut| cut.child.get()).collect(),
            origin_index: state.lineage.last().map(|cut| cut.index),
            ..end
        });
    }
    let catalog = ControlState::read(view, index)?;
    let Some(cluster) = &catalog.cluster else {
        return Ok(end);
    };
    Ok(v1::BackupEnd {
        groups: catalog.created_groups().map(GroupId::get).collect(),
        cluster_id: Uuid::from_u128(cluster.id).to_string(),
        cluster_name: cluster.name.clone(),
        cluster_version: cluster.version.get(),
        ..end
    })
}

/// A consistent view of a replica.
struct Source {
    statedb: StateDb,
    state: GroupState,
    view: GroupView,
    directory: ExportDir,
    end: v1::BackupEnd,
}

impl Source {
    /// Sends everything; ends early if the caller has closed the stream.
    fn send(self, parts: &Sender) -> Result<(), Failure> {
        if self.end.omitted {
            if self.send_names(parts)? {
                send_part(parts, Part::End(self.end));
            }
            return Ok(());
        }
        let mut export = self.state.begin_export(self.view.clone(), &self.directory.0)?;
        while export.step()?.is_some() {
            let file = export.written().last().expect("a step has written a file");
            if !self.send_file(file, parts)? {
                return Ok(());
            }
        }
        let manifest = export.finish()?;
        if !self.send_names(parts)? {
            return Ok(());
        }
        let end = v1::BackupEnd {
            applied: manifest.applied.unwrap_or_default(),
            ..self.end
        };
        send_part(parts, Part::End(end));
        Ok(())
    }

    /// Sends a file and removes it. False if the caller has closed the stream.
    fn send_file(&self, file: &SnapshotFile, parts: &Sender) -> Result<bool, Failure> {
        let path = self.directory.0.join(&file.name);
        let header = v1::BackupFile {
            name: file.name.clone(),
            table: file.table.clone(),
            keys: file.keys,
            bytes: file.bytes,
            sha256: file.sha256.to_string(),
        };
        let mut is_open = send_part(parts, Part::File(header));
        let read_error = |error| Failure::internal("reading a file for a backup", error);
        let mut content = self.statedb.encryption().open(&path, 0).map_err(read_error)?;
        while is_open {
            let mut data = Vec::with_capacity(PART_BYTES);
            let mut next = (&mut content).take(PART_BYTES as u64);
            if next.read_to_end(&mut data).map_err(read_error)? == 0 {
                break;
            }
            is_open = send_part(parts, Part::Data(data.into()));
        }
        fs::remove_file(&path).map_err(read_error)?;
        Ok(is_open)
    }

    /// Sends the names of the files that records refer to, each once. False if the caller has closed the stream.
    fn send_names(&self, parts: &Sender) -> Result<bool, Failure> {
        let mut sent = BTreeSet::<Digest>::new();
        let mut is_open = true;
        self.view.scan(&Key::Clock, &mut |key, record| {
            for artifact in files::referenced_by(&record) {
                if is_open && sent.insert(artifact.digest) {
                    let part = v1::BackupPart {
                        part: Some(Part::Artifact(artifact.clone().into())),
                        artifact_owner: Some(durability::owner(&key)),
                    };
                    is_open = parts.blocking_send(Ok(part)).is_ok();
                }
            }
            if is_open { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(is_open)
    }
}

/// Sends a part; false if the caller has closed the stream.
fn send_part(parts: &Sender, part: Part) -> bool {
    parts
        .blocking_send(Ok(v1::BackupPart {
            part: Some(part),
            artifact_owner: None,
        }))
        .is_ok()
}

/// A directory that is removed on drop. After a crash it is removed at the next start, because it belongs to no group.
pub(crate) struct ExportDir(PathBuf);

impl ExportDir {
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn new(snapshots: impl AsRef<Path>) -> Self {
        let number = NEXT_EXPORT_ID.fetch_add(1, Ordering::Relaxed);
        Self(snapshots.as_ref().join(format!("backup-{number}")))
    }
}

impl Drop for ExportDir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            tracing::debug!(folder = %self.0.display(), %error, "failed to remove a backup's temporary directory");
        }
    }
}
