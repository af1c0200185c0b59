//! Checks and creates the copies of chunks on specific nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use covey_proto::metadata;
use covey_proto::node::v1 as node_v1;
use covey_state::registry::Artifact;
use covey_state::{Digest, NodeId};
use futures::future::BoxFuture;
use futures::stream::{self, FuturesUnordered, StreamExt as _, TryStreamExt as _};
use tonic::{Code, Response};

use super::{Artifacts, CHUNK_CONCURRENCY, CHUNK_TIMEOUT, blocking, with_timeout};
use crate::error::Failure;

/// How thoroughly a copy is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    /// The chunk's file exists.
    Presence,
    /// The chunk's content matches its digest.
    Checksum,
}

impl Check {
    /// The number of chunks that a slow disk checks well within one request timeout.
    const fn batch_size(self) -> usize {
        match self {
            Self::Presence => 1_024,
            Self::Checksum => 32,
        }
    }
}

/// Why a chunk is written. An upload protects the chunk from a pending erasure of the same content; a repair does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteKind {
    /// A client or a job stores the chunk.
    Upload,
    /// A missing copy is restored.
    Repair,
}

impl Artifacts {
    /// Waits until a majority of `voters` stores every chunk of `files`. Copying to the others continues in the background.
    pub(crate) async fn replicate_to(&self, voters: &[NodeId], files: &[&Artifact]) -> Result<(), Failure> {
        let chunks: BTreeSet<Digest> = files.iter().flat_map(|file| &file.chunks).copied().collect();
        let chunks: Arc<[Digest]> = chunks.into_iter().collect();
        let fill = |node: &NodeId| tokio::spawn(self.clone().fill(*node, Arc::clone(&chunks)));
        let mut pending: FuturesUnordered<_> = voters.iter().map(fill).collect();
        let mut complete = 0;
        let mut cause = None;
        while let Some(filled) = pending.next().await {
            match filled.map_err(|error| Failure::internal("copying an artifact", error))? {
                Ok(()) => complete += 1,
                Err(failure) => cause = Some(failure.into()),
            }
            if complete > voters.len() / 2 {
                return Ok(());
            }
        }
        Err(Failure::Unavailable {
            what: "a majority of the artifact's replicas".to_owned(),
            source: cause,
        })
    }

    /// Sends `node` the chunks that it lacks.
    async fn fill(self, node: NodeId, chunks: Arc<[Digest]>) -> Result<(), Failure> {
        let missing = self.missing_on(node, &chunks, Check::Presence).await?;
        let this = &self;
        let copy = |digest| async move {
            let _permit = this.transfers.acquire().await;
            let data = this.chunk(digest).await?;
            this.write_to(node, digest, data, WriteKind::Upload).await
        };
        let copies = stream::iter(missing).map(copy);
        copies.buffer_unordered(CHUNK_CONCURRENCY).try_collect().await
    }

    /// Copies a chunk to `target` from the first of `sources` that returns it intact.
    pub fn repair<'a>(
        &'a self,
        digest: Digest,
        sources: &'a [NodeId],
        target: NodeId,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let _permit = self.transfers.acquire().await;
            let mut read = self.local(digest).await;
            for source in sources.iter().filter(|source| **source != self.node) {
                if read.is_err() {
                    read = self.fetch(*source, digest).await;
                }
            }
            self.write_to(target, digest, read?, WriteKind::Repair).await
        })
    }

    /// The chunks of which `node` has no copy that passes `check`.
    pub fn missing_on<'a>(
        &'a self,
        node: NodeId,
        chunks: &'a [Digest],
        check: Check,
    ) -> BoxFuture<'a, Result<BTreeSet<Digest>, Failure>> {
        Box::pin(async move {
            let mut missing = BTreeSet::new();
            for batch in chunks.chunks(check.batch_size()) {
                let present = if node == self.node {
                    self.check_local(batch.to_vec(), check).await?
                } else {
                    self.check_remote(node, batch, check).await?
                };
                let absent = (0..batch.len()).filter(|index| present.get(*index) != Some(&true));
                missing.extend(absent.map(|index| batch[index]));
            }
            Ok(missing)
        })
    }

    /// For each chunk, whether this node has a copy that passes `check`.
    pub fn check_local(
        &self,
        chunks: Vec<Digest>,
        check: Check,
    ) -> BoxFuture<'_, Result<Vec<bool>, Failure>> {
        Box::pin(async move {
            let this = self.clone();
            let passes = move |digest| match check {
                Check::Presence if !this.corrupt.contains(digest) => Ok(this.store.contains(digest)),
                Check::Presence | Check::Checksum => match this.read_verified(digest) {
                    Ok(_) => Ok(true),
                    Err(covey_storage::Error::ArtifactMissing { .. }) => Ok(false),
                    Err(error) if error.is_corruption() => Ok(false),
                    Err(error) => Err(error),
                },
            };
            let marks = self.clone();
            blocking(move || {
                chunks.iter().for_each(|digest| marks.renew(*digest));
                chunks.into_iter().map(passes).collect()
            })
            .await
        })
    }

    async fn check_remote(
        &self,
        node: NodeId,
        chunks: &[Digest],
        check: Check,
    ) -> Result<Vec<bool>, Failure> {
        let request = node_v1::CheckChunksRequest {
            digests: chunks.iter().map(wire_digest).collect(),
            verify: check == Check::Checksum,
        };
        let mut peer = self.peers.node_peer(node)?;
        match with_timeout(node, CHUNK_TIMEOUT, peer.check_chunks(request)).await {
            Err(Failure::Peer { status, .. }) if status.code() == Code::Unimplemented => {
                self.check_by_download(node, chunks).await
            }
            response => Ok(response?.present),
        }
    }

    /// Checks a node that runs release 0.2 or older, which can only show a chunk by sending it.
    async fn check_by_download(&self, node: NodeId, chunks: &[Digest]) -> Result<Vec<bool>, Failure> {
        let mut peer = self.peers.transfer_peer(node)?;
        let mut present = Vec::with_capacity(chunks.len());
        for chunk in chunks {
            let digest = wire_digest(chunk);
            let download = async {
                match peer.get_chunk(node_v1::GetChunkRequest { digest }).await {
                    Ok(_) => Ok(Response::new(true)),
                    // Transport errors carry no error name.
                    Err(status) if status.metadata().contains_key(metadata::CODE) => Ok(Response::new(false)),
                    Err(status) => Err(status),
                }
            };
            present.push(with_timeout(node, CHUNK_TIMEOUT, download).await?);
        }
        Ok(present)
    }

    /// Stores a chunk durably on `node`.
    pub(super) async fn write_to(
        &self,
        node: NodeId,
        digest: Digest,
        data: Bytes,
        kind: WriteKind,
    ) -> Result<(), Failure> {
        if node == self.node {
            return self.put_local(data, kind).await.map(drop);
        }
        let repair = kind == WriteKind::Repair;
        let mut peer = self.peers.transfer_peer(node)?;
        let put = peer.put_chunk(node_v1::PutChunkRequest { data, repair });
        if with_timeout(node, CHUNK_TIMEOUT, put).await?.digest.as_ref() == digest.as_bytes() {
            Ok(())
        } else {
            Err(corrupted_in_transit(node, digest))
        }
    }

    /// Downloads a chunk from `node` and verifies it.
    pub(super) async fn fetch(&self, node: NodeId, digest: Digest) -> Result<Bytes, Failure> {
        let request = node_v1::GetChunkRequest {
            digest: wire_digest(&digest),
        };
        let mut peer = self.peers.transfer_peer(node)?;
        let data = with_timeout(node, CHUNK_TIMEOUT, peer.get_chunk(request))
            .await?
            .data;
        if Digest::of(&data) == digest {
            Ok(data)
        } else {
            Err(corrupted_in_transit(node, digest))
        }
    }
}

fn wire_digest(digest: &Digest) -> Bytes {
    Bytes::copy_from_slice(digest.as_bytes())
}

fn corrupted_in_transit(node: NodeId, digest: Digest) -> Failure {
    Failure::unavailable(format!("an intact transfer of chunk {digest} with node {node}"))
}
