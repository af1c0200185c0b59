//! Stores the files of the registry and of datasets as content-addressed chunks. A new chunk goes to as many nodes as the
//! replication factor; a node that lacks a chunk fetches it by its hash, and caches it while it is in use.
//!
//! Content that is returned always matches its hash. Once a record references a file, the `durability` module keeps it on the
//! members of that record's group.
//!
//! A chunk does not identify its owner. So a node that is outside the regions of any project's home caches a chunk only if the reader
//! names an owner that it may store ([`Artifacts::of`]).

mod copies;
mod footer;
mod garbage;
mod ledger;
mod local_file;
mod output;
mod partitions;
mod placement;
mod prefetch;
mod scrub;
mod upload;

use std::collections::BTreeSet;
use std::error::Error as _;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::{Bytes, BytesMut};
use covey_state::registry::Artifact;
use covey_state::topology::NodeState;
use covey_state::{Digest, GroupId, NodeId};
use covey_storage::ArtifactStore;
use covey_storage::artifacts::CHUNK_BYTES;
use futures::future::BoxFuture;
use futures::stream::StreamExt as _;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::metadata::MetadataValue;
use tonic::{Code, Response, Status};

use crate::control::ControlWatch;
use crate::disk::Disks;
use crate::error::{Failure, MissingChunk};
use crate::peers::Peers;

pub use copies::{Check, WriteKind};
pub use ledger::Ledger;
pub use local_file::{CHUNK_CACHE_BYTES, LocalArtifact};
pub use output::{Output, assemble, check_output_size, join_padded};
pub use partitions::{BatchCheckpoint, FinishedPartition, RecordedFailure};
pub use scrub::run_scrubber;
pub use upload::Upload;

/// The largest file that a node reads into memory, in bytes.
pub const ARTIFACT_BYTES_MAX: u64 = 1 << 30;
/// The maximum size of a file that a node streams or reads in ranges. Its manifest of chunk hashes is one 2 MiB entry.
pub const FILE_BYTES_MAX: u64 = 64 << 30;
/// The timeout for transferring one chunk to or from a peer, while others are transferred at the same time.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// Chunks of one file that are transferred concurrently: enough to fill a connection of 1 Gbit/s with a latency of 130 ms.
pub const CHUNK_CONCURRENCY: usize = 16;
/// Chunks of all files that a node stores or fetches concurrently. Others wait.
const CHUNKS_MAX: usize = 64;
/// The maximum number of chunks still being sent after a majority has them. Beyond it, the remaining nodes get a chunk when a
/// record references it.
const LATE_CHUNKS_MAX: usize = 16;
/// Set on the error that a peer returns for a chunk that it has garbage-collected.
const COLLECTED_HEADER: &str = "covey-chunk-collected";

/// The files of the cluster. Clones share all state.
#[derive(Clone)]
pub struct Artifacts {
    node: NodeId,
    store: ArtifactStore,
    ledger: Arc<Ledger>,
    peers: Peers,
    control: ControlWatch,
    disks: Disks,
    transfers: Arc<Semaphore>,
    late_transfers: Arc<Semaphore>,
    corrupt: Arc<scrub::CorruptChunks>,
    unreferenced: Arc<garbage::IdleChunks>,
    surplus: Arc<garbage::IdleChunks>,
    /// The node that returned the last fetched chunk. It is likely to be up, and to have the next one.
    last_source: Arc<Mutex<NodeId>>,
    /// A group of the namespace whose files this handle accesses, if it is known.
    owner: Option<GroupId>,
}

covey_proto::thread_safe!(
    Artifacts: node, store, peers, control, disks, transfers, late_transfers, corrupt, unreferenced, surplus,
    last_source, owner, ledger
);

impl Artifacts {
    /// Access to the files from `node`.
    pub fn new(
        node: NodeId,
        store: ArtifactStore,
        ledger: Ledger,
        peers: Peers,
        control: ControlWatch,
        disks: Disks,
    ) -> Self {
        Self {
            node,
            store,
            ledger: Arc::new(ledger),
            peers,
            control,
            disks,
            transfers: Arc::new(Semaphore::new(CHUNKS_MAX)),
            late_transfers: Arc::new(Semaphore::new(LATE_CHUNKS_MAX)),
            corrupt: Arc::default(),
            unreferenced: Arc::default(),
            surplus: Arc::default(),
            last_source: Arc::new(Mutex::new(node)),
            owner: None,
        }
    }

    /// Access to the files of the object with this name.
    #[must_use]
    pub fn of(&self, name: &str) -> Self {
        let catalog = self.control.current();
        let owner = match catalog.home_of(name) {
            Some(home) if catalog.unknown_qualifier(name).is_none() => Some(GroupId::new(home.span.first)),
            _ => None,
        };
        Self {
            owner,
            ..self.clone()
        }
    }

    /// Access to the files of a group's records.
    #[must_use]
    pub fn in_group(&self, group: GroupId) -> Self {
        Self {
            owner: Some(group),
            ..self.clone()
        }
    }

    /// Whether this node may keep the chunks that it fetches.
    fn may_cache(&self) -> bool {
        let catalog = self.control.current();
        match self.owner {
            Some(group) => catalog.is_inside(self.node, catalog.regions_of_group(group)),
            None => catalog
                .homes()
                .iter()
                .all(|home| catalog.is_inside(self.node, &home.regions)),
        }
    }

    /// Stores a file that no record references yet, within the regions of this handle's owner, or else of the default project.
    pub async fn store(&self, name: &str, bytes: Bytes) -> Result<Artifact, Failure> {
        let mut upload = Upload::new(self.clone(), name);
        upload.push(bytes).await?;
        upload.finish().await
    }

    /// Stores a file on the members of the group whose record will reference it.
    pub fn store_in<'a>(
        &'a self,
        group: GroupId,
        name: &'a str,
        bytes: Bytes,
    ) -> BoxFuture<'a, Result<Artifact, Failure>> {
        Box::pin(async move {
            let mut upload = Upload::for_group(self.clone(), name, group);
            upload.push(bytes).await?;
            upload.finish().await
        })
    }

    /// Reads a whole file and verifies it against its manifest.
    pub fn load<'a>(&'a self, artifact: &'a Artifact) -> BoxFuture<'a, Result<Bytes, Failure>> {
        Box::pin(async move {
            check_size(artifact, ARTIFACT_BYTES_MAX)?;
            let mut content = BytesMut::with_capacity(usize::try_from(artifact.bytes).unwrap_or(0));
            let mut chunks = std::pin::pin!(self.chunks(artifact.chunks.clone()));
            while let Some(chunk) = chunks.next().await {
                let chunk = chunk?;
                if chunk.len() > CHUNK_BYTES {
                    let reason = format!("a chunk has {} bytes, more than {CHUNK_BYTES}", chunk.len());
                    return Err(Failure::invalid("artifact.chunks", reason));
                }
                content.extend_from_slice(&chunk);
            }
            let found = Digest::of(&content);
            if found == artifact.digest {
                Ok(content.freeze())
            } else {
                Err(Failure::invalid(
                    "artifact.sha256",
                    format!("the chunks of `{}` hash to {found}", artifact.name),
                ))
            }
        })
    }

    /// Reads a chunk from this node, or else fetches it from any node that has it and caches it if that is allowed.
    pub fn chunk(&self, digest: Digest) -> BoxFuture<'_, Result<Bytes, Failure>> {
        Box::pin(async move {
            let confirms_absence =
                |failure: &Failure| matches!(failure.code().0, Code::NotFound | Code::DataLoss);
            let mut lost = match self.local(digest).await {
                Ok(bytes) => return Ok(bytes),
                Err(failure) => confirms_absence(&failure),
            };
            let mut collected = self.ledger.is_collected(&digest);
            let first = *self.last_source.lock();
            for node in placement::starting_at(first, &self.others()) {
                match self.fetch(node, digest).await {
                    Ok(bytes) => {
                        *self.last_source.lock() = node;
                        if self.may_cache() {
                            let store = self.store.clone();
                            let chunk = bytes.clone();
                            blocking(move || store.cache(&chunk)).await?;
                        }
                        return Ok(bytes);
                    }
                    Err(error) => {
                        tracing::debug!(%node, %digest, %error, "artifact chunk not fetched from peer");
                        lost &= confirms_absence(&error);
                        if let Failure::Peer { status, .. } = &error {
                            collected |= status.metadata().contains_key(COLLECTED_HEADER);
                        }
                    }
                }
            }
            let cause = match (lost, collected) {
                (true, true) => MissingChunk::Collected,
                (true, false) => MissingChunk::Lost,
                (false, _) => MissingChunk::Unreachable,
            };
            Err(Failure::Unavailable {
                what: format!("artifact chunk {digest}"),
                source: Some(cause.into()),
            })
        })
    }

    /// Checks that every chunk of the file in a request's `field` exists on at least one reachable node.
    pub fn check_uploaded<'a>(
        &'a self,
        field: &'a str,
        artifact: &'a Artifact,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            for digest in &artifact.chunks {
                if !self.store.contains(*digest)
                    && let Err(failure) = self.chunk(*digest).await
                {
                    let name = &artifact.name;
                    let reason = match failure
                        .source()
                        .and_then(|source| source.downcast_ref::<MissingChunk>())
                    {
                        Some(cause @ MissingChunk::Collected) => {
                            format!("a chunk of `{name}` is missing: {cause}")
                        }
                        Some(_) | None => {
                            format!("not every chunk of `{name}` has been uploaded; upload it first")
                        }
                    };
                    return Err(Failure::invalid(field, reason));
                }
            }
            Ok(())
        })
    }

    /// Like [`Self::local`], with an error from which a peer learns whether the chunk was garbage-collected.
    pub async fn local_for_peer(&self, digest: Digest) -> Result<Bytes, Status> {
        self.local(digest).await.map_err(|failure| {
            let mut status = Status::from(failure);
            if self.ledger.is_collected(&digest) {
                status
                    .metadata_mut()
                    .insert(COLLECTED_HEADER, MetadataValue::from_static("true"));
            }
            status
        })
    }

    /// Reads a chunk from this node's store.
    pub fn local(&self, digest: Digest) -> BoxFuture<'_, Result<Bytes, Failure>> {
        Box::pin(async move {
            let this = self.clone();
            let read = move || {
                this.renew(digest);
                this.read_verified(digest)
            };
            match blocking(read).await {
                Err(Failure::Storage(covey_storage::Error::ArtifactMissing { .. })) => {
                    Err(Failure::not_found("artifact chunk", digest.to_string()))
                }
                read => read,
            }
        })
    }

    /// Stores a chunk on this node, durably, if its disk has space.
    pub fn put_local(&self, bytes: Bytes, kind: WriteKind) -> BoxFuture<'_, Result<Digest, Failure>> {
        Box::pin(async move {
            self.disks.admit_file()?;
            let store = self.store.clone();
            let write = move || match kind {
                WriteKind::Upload => store.put(&bytes),
                WriteKind::Repair => store.cache(&bytes),
            };
            blocking(write).await
        })
    }

    /// The subset of these chunks on this node, each with its last write time.
    pub async fn stored_here(&self, digests: Vec<Digest>) -> Result<Vec<(Digest, SystemTime)>, Failure> {
        let store = self.store.clone();
        blocking(move || {
            let found = digests
                .into_iter()
                .filter_map(|digest| Some((digest, store.put_at(digest)?)));
            Ok(found.collect())
        })
        .await
    }

    /// Deletes chunks on this node whose last write time is unchanged; see [`Artifacts::stored_here`].
    pub async fn remove_local(&self, chunks: Vec<(Digest, SystemTime)>) -> Result<(), Failure> {
        let store = self.store.clone();
        let mut chunks = chunks.into_iter();
        blocking(move || chunks.try_for_each(|(digest, stored)| store.remove(digest, stored))).await
    }

    /// The nodes that may have a copy of any chunk: this one and all that store files.
    pub fn holders(&self) -> BTreeSet<NodeId> {
        self.others().into_iter().chain([self.node]).collect()
    }

    /// The ids of the other nodes that store files.
    fn others(&self) -> BTreeSet<NodeId> {
        let current = self.control.current();
        let nodes = current
            .nodes
            .values()
            .filter(|node| node.state != NodeState::Removed && !node.serves_only);
        nodes.map(|node| node.id).filter(|id| *id != self.node).collect()
    }
}

/// Awaits a peer's response with a timeout, because a live peer can be unresponsive.
async fn with_timeout<T>(
    node: NodeId,
    limit: Duration,
    request: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Failure> {
    match timeout(limit, request).await {
        Ok(response) => response
            .map(Response::into_inner)
            .map_err(|status| Failure::from_peer(node, status)),
        Err(_) => Err(Failure::DeadlineExceeded {
            what: format!("transferring a chunk to or from node {node}"),
        }),
    }
}

/// Runs file operations on a thread for blocking work.
async fn blocking<T, F>(work: F) -> Result<T, Failure>
where
    T: Send + 'static,
    F: FnOnce() -> Result<T, covey_storage::Error> + Send + 'static,
{
    let done = crate::blocking::spawn(work).await;
    done.map_err(|error| Failure::internal("artifact store", error))?
        .map_err(Failure::from)
}

/// Checks that a manifest can belong to a stored file: its size is within the limit, and it has exactly as many chunks as its
/// size needs. Otherwise a small manifest could make the node read one chunk any number of times.
fn check_size(artifact: &Artifact, bytes_max: u64) -> Result<(), Failure> {
    let bytes = artifact.bytes;
    let chunks = artifact.chunks.len() as u64;
    if bytes > bytes_max {
        let reason = format!("`{}` has {bytes} bytes, more than {bytes_max}", artifact.name);
        return Err(Failure::invalid("artifact.bytes", reason));
    }
    let expected = bytes.div_ceil(CHUNK_BYTES as u64);
    if chunks != expected {
        let reason = format!(
            "`{}` lists {chunks} chunks, but its {bytes} bytes need {expected}",
            artifact.name
        );
        return Err(Failure::invalid("artifact.chunks", reason));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifest_with_inconsistent_size_is_rejected() {
        let chunk = Digest::of(b"chunk");
        let artifact = |bytes, chunks| Artifact {
            name: "model".to_owned(),
            bytes,
            digest: chunk,
            chunks: vec![chunk; chunks],
        };
        let megabyte = CHUNK_BYTES as u64;
        for valid in [
            artifact(0, 0),
            artifact(1, 1),
            artifact(megabyte, 1),
            artifact(megabyte + 1, 2),
        ] {
            check_size(&valid, ARTIFACT_BYTES_MAX).unwrap();
        }
        for (bytes, chunks) in [
            (megabyte, 100_000),
            (megabyte, 0),
            (megabyte + 1, 1),
            (2 << 30, 2_048),
        ] {
            let error = check_size(&artifact(bytes, chunks), ARTIFACT_BYTES_MAX).unwrap_err();
            assert!(matches!(error, Failure::Invalid { .. }), "{error}");
        }
    }

    #[tokio::test]
    async fn unresponsive_peer_times_out() {
        let silent = std::future::pending::<Result<Response<()>, Status>>();
        let failure = with_timeout(NodeId::new(2), Duration::from_millis(1), silent)
            .await
            .unwrap_err();
        assert!(
            matches!(failure, Failure::DeadlineExceeded { .. }) && failure.is_transient(),
            "{failure}"
        );
    }
}
