//! Receives a snapshot into a separate directory, checks every chunk and every file, and only then installs it.
//!
//! If the connection to the sender breaks, the received part is kept, and the next transfer of the same snapshot continues from
//! there. A transfer of another snapshot replaces it, and the next start of the node deletes it.

mod files;

use std::sync::Arc;
use std::time::Duration;

use covey_proto::peer::v1 as wire;
use covey_proto::peer::v1::snapshot_part::Part;
use covey_proto::peer::v1::snapshot_reply::Reply;
use covey_state::{Digest, GroupId, NodeId};
use covey_storage::{Encryption, SnapshotManifest};
use openraft::storage::Snapshot;
use prost::Message as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::codec;
use crate::consensus::{SnapshotMeta, Vote};
use crate::error::{Error, chain};
use crate::host::Inner;
use crate::replica::Replica;
use crate::snapshot::{SnapshotData, SnapshotDir, SnapshotFiles, decode_manifest};
use files::Files;

/// Timeout for receiving the next part.
const PART_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a transfer waits for an earlier one of the same group, which may not have noticed yet that its connection broke.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

type Parts = Streaming<wire::SnapshotPart>;
type Replies = mpsc::Sender<Result<wire::SnapshotReply, Status>>;

/// The received part of a snapshot.
#[derive(Debug)]
pub(crate) struct PartialSnapshot {
    identity: Digest,
    files: Files,
    dir: SnapshotDir,
}

/// Receives one snapshot and installs it.
pub(super) fn receive(
    inner: Arc<Inner>,
    from: NodeId,
    parts: Parts,
) -> ReceiverStream<Result<wire::SnapshotReply, Status>> {
    // Holds the two replies: the progress and the result.
    let (replies, outgoing) = mpsc::channel(2);
    tokio::spawn(async move {
        let end = run(&inner, from, parts, &replies).await;
        let end = end.map(|installed| wire::SnapshotReply {
            reply: Some(Reply::Installed(installed)),
        });
        // An error means that the sender has given up; it will retry.
        let _ = replies.send(end).await;
    });
    ReceiverStream::new(outgoing)
}

async fn run(
    inner: &Inner,
    from: NodeId,
    mut parts: Parts,
    replies: &Replies,
) -> Result<wire::SnapshotInstalled, Status> {
    let Ok(_permit) = inner.snapshot_receives.try_acquire() else {
        let limit = inner.config.snapshot_receives_max;
        return Err(Status::resource_exhausted(format!(
            "{limit} snapshots are already being received"
        )));
    };
    let Some(Part::Header(header)) = next(&mut parts).await? else {
        return Err(Status::invalid_argument("a snapshot must begin with a header"));
    };
    let group = GroupId::new(header.group);
    let replica = inner
        .replica(group)
        .ok_or_else(|| Status::not_found(format!("{group} is not running here")))?;
    let info = SnapshotInfo::read(header).map_err(|error| invalid(&error))?;
    tracing::info!(%group, %from, bytes = info.manifest.bytes(), last = ?info.meta.last_log_id, "receiving a snapshot");
    let partial = tokio::time::timeout(LOCK_TIMEOUT, replica.snapshots.partial.lock()).await;
    let Ok(mut partial) = partial else {
        return Err(Status::resource_exhausted(format!(
            "a snapshot of {group} is already being received"
        )));
    };
    let resumed = partial.take().filter(|partial| partial.identity == info.identity);
    let mut transfer = match resumed {
        Some(resumed) => resumed,
        None => info
            .begin(&replica, inner.stores.statedb.encryption())
            .map_err(|error| internal(&error))?,
    };
    inner
        .metrics
        .snapshot_bytes_resumed
        .inc_by(transfer.files.received());
    let progress = Reply::Progress(transfer.files.progress());
    let sent = replies.send(Ok(wire::SnapshotReply {
        reply: Some(progress),
    }));
    // An error means that the sender has closed the call; then the next part is missing too.
    let _ = sent.await;
    if let Err(status) = receive_chunks(inner, &mut transfer.files, &mut parts).await {
        // Discard invalid data, but keep the progress of an interrupted transfer.
        if status.code() != tonic::Code::InvalidArgument {
            *partial = Some(transfer);
        }
        return Err(status);
    }
    transfer.files.finish().await.map_err(|error| invalid(&error))?;
    inner.metrics.snapshots_received.inc();
    let snapshot = Snapshot {
        meta: info.meta,
        snapshot: SnapshotData::from_files(SnapshotFiles::new(info.manifest, transfer.dir)),
    };
    install(&replica, info.vote, snapshot).await
}

/// Receives chunks until the snapshot is complete.
async fn receive_chunks(inner: &Inner, files: &mut Files, parts: &mut Parts) -> Result<(), Status> {
    while !files.is_complete() {
        match next(parts).await? {
            Some(Part::Chunk(chunk)) => {
                let bytes = chunk.data.len() as u64;
                files.write(chunk).await.map_err(|error| invalid(&error))?;
                inner.metrics.snapshot_bytes_received.inc_by(bytes);
            }
            Some(Part::Header(_)) => return Err(Status::invalid_argument("duplicate snapshot header")),
            None => return Err(Status::aborted("the snapshot is truncated")),
        }
    }
    Ok(())
}

/// The next part; `None` at the end.
async fn next(parts: &mut Parts) -> Result<Option<Part>, Status> {
    match tokio::time::timeout(PART_TIMEOUT, parts.message()).await {
        Ok(part) => Ok(part
            .map_err(|status| Status::aborted(status.message()))?
            .and_then(|part| part.part)),
        Err(_) => Err(Status::aborted(format!(
            "no snapshot data received within {PART_TIMEOUT:?}"
        ))),
    }
}

async fn install(
    replica: &Arc<Replica>,
    vote: Vote,
    snapshot: openraft::type_config::alias::SnapshotOf<crate::consensus::TypeConfig, SnapshotData>,
) -> Result<wire::SnapshotInstalled, Status> {
    let installed = replica.raft.install_full_snapshot(vote, snapshot).await;
    let reply = installed.map_err(|fatal| internal(&fatal))?;
    Ok(wire::SnapshotInstalled {
        vote: Some(codec::vote(&reply.vote)),
    })
}

fn invalid(error: &dyn std::error::Error) -> Status {
    Status::invalid_argument(chain(error))
}

fn internal(error: &dyn std::error::Error) -> Status {
    Status::internal(chain(error))
}

/// The contents of a snapshot's header.
struct SnapshotInfo {
    /// Identifies the snapshot.
    identity: Digest,
    vote: Vote,
    meta: SnapshotMeta,
    manifest: SnapshotManifest,
}

impl SnapshotInfo {
    fn read(header: wire::SnapshotHeader) -> Result<Self, Error> {
        let missing =
            |field: &str| Error::decode("snapshot header", format!("its field `{field}` is missing"));
        let vote = codec::vote_from(header.vote.ok_or_else(|| missing("vote"))?);
        let record = header.record.ok_or_else(|| missing("record"))?;
        let identity = Digest::of(&record.encode_to_vec());
        let (meta, manifest) = codec::snapshot_record_from(record)?;
        Ok(Self {
            identity,
            vote,
            meta,
            manifest: decode_manifest(&manifest)?,
        })
    }

    /// Creates a directory for the files of the snapshot.
    fn begin(&self, replica: &Replica, encryption: &Encryption) -> Result<PartialSnapshot, Error> {
        let dir = replica.snapshots.scratch()?;
        Ok(PartialSnapshot {
            identity: self.identity,
            files: Files::new(&self.manifest, &dir, encryption.clone())?,
            dir,
        })
    }
}
