//! Receives a file: splits it into chunks as the bytes arrive, and sends several chunks to the other nodes concurrently.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use covey_state::registry::Artifact;
use covey_state::{Digest, GroupId};
use covey_storage::ContentHash;
use covey_storage::artifacts::CHUNK_BYTES;
use futures::future::BoxFuture;
use tokio::task::JoinSet;

use super::{Artifacts, CHUNK_CONCURRENCY, FILE_BYTES_MAX};
use crate::error::Failure;

/// A file that is being received.
pub struct Upload {
    artifacts: Artifacts,
    name: String,
    hash: ContentHash,
    bytes: u64,
    /// The group whose record will reference the file, if it is known.
    group: Option<GroupId>,
    tail: BytesMut,
    /// The number of complete chunks so far.
    chunk_count: usize,
    /// The chunks that are being stored, with their positions in the file. Dropping the upload aborts these tasks.
    storing: JoinSet<Result<(usize, Digest), Failure>>,
    stored: BTreeMap<usize, Digest>,
}

impl Upload {
    /// Begins an upload.
    pub fn new(artifacts: Artifacts, name: &str) -> Self {
        let name = name.to_owned();
        Self {
            artifacts,
            name,
            hash: ContentHash::default(),
            bytes: 0,
            group: None,
            tail: BytesMut::new(),
            chunk_count: 0,
            storing: JoinSet::new(),
            stored: BTreeMap::new(),
        }
    }

    /// Begins an upload to the members of the group whose record will reference the file.
    pub fn for_group(artifacts: Artifacts, name: &str, group: GroupId) -> Self {
        Self {
            group: Some(group),
            ..Self::new(
                Artifacts {
                    owner: Some(group),
                    ..artifacts
                },
                name,
            )
        }
    }

    /// Adds bytes to the end of the file.
    pub fn push(&mut self, bytes: Bytes) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            self.bytes += bytes.len() as u64;
            if self.bytes > FILE_BYTES_MAX {
                let reason = format!("`{}` is larger than {FILE_BYTES_MAX} bytes", self.name);
                return Err(Failure::invalid("data", reason));
            }
            self.hash.update(&bytes);
            self.tail.extend_from_slice(&bytes);
            while self.tail.len() >= CHUNK_BYTES {
                let chunk = self.tail.split_to(CHUNK_BYTES).freeze();
                self.send(chunk).await?;
            }
            Ok(())
        })
    }

    /// Stores the remaining bytes and returns the manifest.
    pub fn finish(mut self) -> BoxFuture<'static, Result<Artifact, Failure>> {
        Box::pin(async move {
            if !self.tail.is_empty() {
                let last = self.tail.split().freeze();
                self.send(last).await?;
            }
            while !self.storing.is_empty() {
                self.join_one().await?;
            }
            let digest = self.hash.finish();
            Ok(Artifact {
                name: self.name,
                bytes: self.bytes,
                digest,
                chunks: self.stored.into_values().collect(),
            })
        })
    }

    /// Like [`Self::finish`], but fills the last chunk with zeros. The manifest's size and digest exclude them.
    pub fn finish_padded(mut self) -> BoxFuture<'static, Result<Artifact, Failure>> {
        Box::pin(async move {
            if !self.tail.is_empty() {
                self.tail.resize(CHUNK_BYTES, 0);
            }
            self.finish().await
        })
    }

    /// Starts to store a chunk, after waiting for a free slot.
    async fn send(&mut self, chunk: Bytes) -> Result<(), Failure> {
        while self.storing.len() >= CHUNK_CONCURRENCY {
            self.join_one().await?;
        }
        let artifacts = self.artifacts.clone();
        let index = self.chunk_count;
        let group = self.group;
        self.chunk_count += 1;
        let permit = Arc::clone(&artifacts.transfers).acquire_owned().await;
        self.storing.spawn(async move {
            let digest = artifacts.replicate(chunk, group).await?;
            drop(permit);
            Ok((index, digest))
        });
        Ok(())
    }

    /// Waits until one of the chunks has been stored.
    async fn join_one(&mut self) -> Result<(), Failure> {
        if let Some(stored) = self.storing.join_next().await {
            let (index, digest) = stored.map_err(|error| Failure::internal("storing a chunk", error))??;
            self.stored.insert(index, digest);
        }
        Ok(())
    }
}
