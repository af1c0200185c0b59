//! Prefetches a file's chunks concurrently, to avoid one sequential round trip per chunk.
//!
//! Fetched chunks are stored on disk rather than held in memory, so a client that stops reading takes no memory.

use std::sync::Arc;

use bytes::Bytes;
use covey_state::Digest;
use futures::stream::{self, Stream, StreamExt as _};

use super::{Artifacts, CHUNK_CONCURRENCY};
use crate::error::Failure;

impl Artifacts {
    /// The chunks in this order, from this node or from any node that has them.
    pub fn chunks(&self, digests: Vec<Digest>) -> impl Stream<Item = Result<Bytes, Failure>> + Send + use<> {
        let prefetcher = self.clone();
        let reader = self.clone();
        stream::iter(digests)
            .map(move |digest| prefetcher.clone().prefetch(digest))
            .buffered(CHUNK_CONCURRENCY)
            .then(move |digest| {
                let artifacts = reader.clone();
                async move { artifacts.chunk(digest).await }
            })
    }

    /// Makes sure that this node has a chunk, if any node has it and it may be cached, and returns the digest. It runs as a separate task, so that it
    /// progresses without being polled and releases its permit for other transfers.
    pub(super) async fn prefetch(self, digest: Digest) -> Digest {
        if !self.store.contains(digest) && self.may_cache() {
            let task = tokio::spawn(async move {
                let permit = Arc::clone(&self.transfers).acquire_owned().await;
                let chunk = self.chunk(digest).await;
                drop(permit);
                chunk.map(drop)
            });
            if let Ok(Err(error)) = task.await {
                tracing::debug!(%digest, %error, "failed to prefetch an artifact chunk");
            }
        }
        digest
    }
}
