//! Rate-limited snapshot transfer: writes the files, then sends the record and the data that the receiver lacks, in checksummed
//! chunks.

use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use covey_proto::peer::v1 as wire;
use covey_proto::peer::v1::snapshot_part::Part;
use covey_proto::peer::v1::snapshot_reply::Reply;
use covey_state::{Digest, GroupId, NodeId};
use covey_storage::SnapshotFile;
use openraft::type_config::alias::SnapshotOf;
use sha2::Digest as _;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use super::Transport;
use crate::blocking::blocking_in_bulk;
use crate::codec;
use crate::consensus::{SnapshotMeta, TypeConfig, Vote};
use crate::error::Error;
use crate::snapshot::{GroupSnapshot, SnapshotData, SnapshotFiles, encode_manifest, progress_timeout};
use crate::throttle::ByteThrottle;

/// Chunks buffered between the disk and the connection.
const CHUNK_BUFFER: usize = 4;

/// How often a transfer checks that it is advancing and still useful.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Why a snapshot transfer failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    /// It could not be read or its receiver is unknown.
    #[error(transparent)]
    Local(#[from] Error),
    /// The receiver did not accept it.
    #[error("{to} did not accept the snapshot: {reason}")]
    Remote {
        /// The receiver.
        to: NodeId,
        /// The receiver's reason.
        reason: String,
    },
    /// The next attempt continues an earlier leader's snapshot instead.
    #[error("{0} has begun a snapshot, which is resumed")]
    Replaced(NodeId),
    /// That leader could not send it.
    #[error("{holder} did not send its snapshot: {reason}")]
    Relay {
        /// The earlier leader.
        holder: NodeId,
        /// Its reason.
        reason: String,
    },
    /// The transfer made no progress.
    #[error("the snapshot transfer made no progress for {0:?}")]
    Stalled(Duration),
    /// The member could not continue from the snapshot.
    #[error("the log entries after the snapshot were purged")]
    Outdated,
}

/// One attempt to send a snapshot.
pub(super) struct Attempt<'a> {
    pub(super) to: NodeId,
    data: &'a SnapshotData,
    /// The last entry in the snapshot.
    index: u64,
    /// Bytes exported plus bytes that the receiver has been sent.
    work: &'a AtomicU64,
}

impl Attempt<'_> {
    fn add_work(&self, bytes: u64) {
        self.set_work(self.work.load(Ordering::Relaxed) + bytes);
    }

    pub(super) fn set_work(&self, work: u64) {
        self.work.store(work, Ordering::Relaxed);
        self.data.recoveries().advance(self.to, work, Instant::now());
    }

    /// Returns when the attempt should be given up. A transfer that advances has no time limit.
    async fn supervise(&self, timeout: Duration) -> SendError {
        let mut work = 0;
        let mut since = Instant::now();
        let mut ticks = tokio::time::interval(CHECK_INTERVAL);
        while !self.data.recoveries().is_outdated(self.index) {
            ticks.tick().await;
            let current = self.work.load(Ordering::Relaxed);
            if current != work {
                work = current;
                since = Instant::now();
            } else if since.elapsed() >= progress_timeout(timeout, work) {
                return SendError::Stalled(since.elapsed());
            }
        }
        self.data.invalidate();
        SendError::Outdated
    }
}

impl Transport {
    /// Sends a snapshot and waits until it is installed; returns the receiver's vote.
    pub(crate) async fn send_snapshot(
        &self,
        to: NodeId,
        group: GroupId,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
    ) -> Result<Vote, SendError> {
        let snapshot = GroupSnapshot {
            meta: snapshot.meta,
            data: snapshot.snapshot,
        };
        self.send(to, group, vote, &snapshot, &AtomicU64::new(0)).await
    }

    /// Like [`Self::send_snapshot`], and keeps the bytes exported and sent in `work`.
    pub(crate) async fn send(
        &self,
        to: NodeId,
        group: GroupId,
        vote: Vote,
        GroupSnapshot { meta, data }: &GroupSnapshot,
        work: &AtomicU64,
    ) -> Result<Vote, SendError> {
        // An adopted snapshot takes a permit of its holder, which may be waiting for this node's.
        let _permit = match data.holder() {
            Some(_) => None,
            None => Some(
                self.snapshot_sends
                    .acquire()
                    .await
                    .expect("the semaphore is never closed"),
            ),
        };
        let sending = self.retry_cache.begin_transfer(group, data.clone());
        let attempt = Attempt {
            to,
            data,
            index: meta.last_log_id.map_or(0, |last| last.index),
            work,
        };
        let vote = tokio::select! {
            biased;
            error = attempt.supervise(self.config.snapshot_timeout) => Err(error),
            vote = self.export_and_transfer(&attempt, group, vote, meta) => vote,
        };
        if vote.is_err() && data.holder().is_some() {
            // The next attempt asks again whether the holder has it.
            data.invalidate();
        }
        let vote = vote?;
        data.recoveries().installed(to, Instant::now());
        sending.complete();
        if data.holder().is_none() {
            self.metrics.snapshots_sent.inc();
        }
        Ok(codec::vote_from(vote))
    }

    async fn export_and_transfer(
        &self,
        attempt: &Attempt<'_>,
        group: GroupId,
        vote: Vote,
        meta: &SnapshotMeta,
    ) -> Result<wire::Vote, SendError> {
        let to = attempt.to;
        let data = attempt.data;
        self.probe(to, group).await?;
        if data.should_find_offer()
            && let Some(offer) = self.find_offer(group, to, meta).await
        {
            let holder = offer.holder;
            data.set_offer(offer);
            return Err(SendError::Replaced(holder));
        }
        let timeout = self.config.snapshot_timeout;
        data.recoveries()
            .begin(to, attempt.index, timeout, Instant::now());
        if let Some(holder) = data.holder() {
            return self.relay(attempt, holder, group, vote, meta).await;
        }
        let rate = self.config.snapshot_bytes_per_second;
        let files = data
            .files(rate, self.config.bulk.as_ref(), |bytes| attempt.add_work(bytes))
            .await?;
        let record = codec::snapshot_record(meta, encode_manifest(&files.manifest));
        let header = wire::SnapshotHeader {
            group: group.get(),
            vote: Some(codec::vote(&vote)),
            record: Some(record),
        };
        let bytes = files.manifest.bytes();
        tracing::info!(%group, %to, bytes, last = ?meta.last_log_id, "sending a snapshot");
        self.transfer(to, header, (attempt, &files)).await
    }

    /// Checks that a member could receive a snapshot now, so that nothing is exported or retained for one that is down or busy.
    /// Every release checks its capacity and the group before it rejects a header without a record as invalid.
    async fn probe(&self, to: NodeId, group: GroupId) -> Result<(), SendError> {
        let header = wire::SnapshotHeader {
            group: group.get(),
            vote: None,
            record: None,
        };
        let part = wire::SnapshotPart {
            part: Some(Part::Header(header)),
        };
        let mut client = self.transfer_client(to)?;
        let outcome = match client.install_snapshot(tokio_stream::once(part)).await {
            Ok(replies) => reply(&mut replies.into_inner()).await,
            Err(status) => Err(status),
        };
        match outcome {
            Err(status) if status.code() != Code::InvalidArgument => Err(SendError::Remote {
                to,
                reason: status.message().to_owned(),
            }),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    async fn transfer(
        &self,
        to: NodeId,
        header: wire::SnapshotHeader,
        snapshot: (&Attempt<'_>, &SnapshotFiles),
    ) -> Result<wire::Vote, SendError> {
        let remote_error = |status: Status| SendError::Remote {
            to,
            reason: status.message().to_owned(),
        };
        let (parts, outgoing) = mpsc::channel(CHUNK_BUFFER);
        let header = wire::SnapshotPart {
            part: Some(Part::Header(header)),
        };
        // This cannot fail, because the receiving end is still in this function.
        let _ = parts.send(header).await;
        let mut client = self.transfer_client(to)?;
        let replies = client.install_snapshot(ReceiverStream::new(outgoing)).await;
        let mut replies = replies.map_err(remote_error)?.into_inner();
        let Some(Reply::Progress(progress)) = reply(&mut replies).await.map_err(remote_error)? else {
            return Err(Error::decode("snapshot reply", "it does not begin with the progress").into());
        };
        // An early reply is a rejection and stops the read.
        let end = {
            let reading = self.read_parts(progress, snapshot, parts);
            let ending = reply(&mut replies);
            tokio::pin!(reading, ending);
            tokio::select! {
                biased;
                read = &mut reading => {
                    read?;
                    ending.await
                }
                end = &mut ending => end,
            }
        };
        match end.map_err(remote_error)? {
            Some(Reply::Installed(wire::SnapshotInstalled { vote: Some(vote) })) => Ok(vote),
            Some(_) | None => Err(Error::decode("snapshot reply", "it has no vote").into()),
        }
    }

    /// Reads what the receiver lacks into the channel; ends early, without an error, if the receiver has closed the call.
    async fn read_parts(
        &self,
        progress: wire::SnapshotProgress,
        (attempt, exported): (&Attempt<'_>, &SnapshotFiles),
        parts: mpsc::Sender<wire::SnapshotPart>,
    ) -> Result<(), Error> {
        let completed: BTreeSet<&str> = progress.held.iter().map(String::as_str).collect();
        let files = &exported.manifest.files;
        let missing = files
            .iter()
            .filter(|file| !completed.contains(file.name.as_str()));
        // The partly received file comes first, because the receiver handles one file at a time.
        let is_partial = |file: &&SnapshotFile| file.name == progress.file;
        let (first, rest): (Vec<_>, Vec<_>) = missing.partition(is_partial);
        let lacking: u64 = first.iter().chain(&rest).map(|file| file.bytes).sum();
        attempt.set_work(
            (2 * exported.manifest.bytes())
                .saturating_sub(lacking)
                .saturating_add(progress.offset),
        );
        let mut throttle = ByteThrottle::new(self.config.snapshot_bytes_per_second);
        for file in first.into_iter().chain(rest) {
            let path = exported.path().join(&file.name);
            let mut offset = if is_partial(&file) { progress.offset } else { 0 };
            // A resumed file cannot be hashed here. The receiver verifies it and starts over on a mismatch.
            let mut hasher = (offset == 0).then(sha2::Sha256::new);
            while let Some(bytes) = self.read_chunk(&path, offset).await? {
                let length = bytes.len() as u64;
                if let Some(hasher) = &mut hasher {
                    hasher.update(&bytes);
                }
                if offset + length >= file.bytes {
                    check(file, &path, hasher.take()).inspect_err(|_| attempt.data.invalidate())?;
                }
                let chunk = wire::SnapshotChunk {
                    file: file.name.clone(),
                    offset,
                    crc32c: crc32c::crc32c(&bytes),
                    data: bytes,
                };
                offset += length;
                throttle.consume(length).await;
                let part = wire::SnapshotPart {
                    part: Some(Part::Chunk(chunk)),
                };
                if parts.send(part).await.is_err() {
                    return Ok(());
                }
                self.metrics.snapshot_bytes_sent.inc_by(length);
                attempt.add_work(length);
            }
        }
        Ok(())
    }

    /// A chunk of a file; `None` at its end.
    async fn read_chunk(&self, path: &Path, offset: u64) -> Result<Option<Bytes>, Error> {
        let bytes_max = self.config.snapshot_chunk_bytes as u64;
        let source = path.to_owned();
        let encryption = self.encryption.clone();
        let read = blocking_in_bulk(self.config.bulk.as_ref(), move || {
            let mut chunk = Vec::new();
            let file = encryption.open(&source, offset)?;
            file.take(bytes_max).read_to_end(&mut chunk)?;
            Ok((!chunk.is_empty()).then(|| Bytes::from(chunk)))
        });
        let read = read.await.map_err(io::Error::other);
        read.flatten().map_err(Error::file("read", path))
    }
}

/// Verifies a fully read file, so that corruption does not spread.
fn check(file: &SnapshotFile, path: &Path, hasher: Option<sha2::Sha256>) -> Result<(), Error> {
    let Some(hasher) = hasher else { return Ok(()) };
    let actual = Digest::new(hasher.finalize().into());
    if actual == file.sha256 {
        return Ok(());
    }
    let reason = format!(
        "`{}` hashes to {actual}, its record says {}",
        path.display(),
        file.sha256
    );
    tracing::error!(
        damage = reason,
        "a snapshot is corrupt on this node and will be rebuilt"
    );
    Err(Error::decode("snapshot file", reason))
}

/// The receiver's next reply.
async fn reply(replies: &mut Streaming<wire::SnapshotReply>) -> Result<Option<Reply>, Status> {
    Ok(replies.message().await?.and_then(|reply| reply.reply))
}
