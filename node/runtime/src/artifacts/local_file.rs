//! Random access to a stored file. A reader needs neither the memory nor the local chunks for the ranges that it skips.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use covey_state::Digest;
use covey_state::registry::Artifact;
use covey_storage::artifacts::CHUNK_BYTES;
use covey_storage::{ArtifactStore, ContentHash};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use parquet::errors::{ParquetError, Result as ParquetResult};
use parquet::file::reader::{ChunkReader, Length};
use tokio::runtime::Handle;

use super::{Artifacts, CHUNK_CONCURRENCY, FILE_BYTES_MAX, check_size};
use crate::error::Failure;

/// The number of chunks that are cached in memory: enough for one chunk of each column that is read concurrently, up to this
/// limit.
const CACHED_CHUNKS_MAX: usize = 16;

/// The largest part of a file that is cached in memory, in bytes.
pub const CHUNK_CACHE_BYTES: u64 = (CACHED_CHUNKS_MAX * CHUNK_BYTES) as u64;

/// The file. Clones share the cache.
#[derive(Clone)]
pub struct LocalArtifact(Arc<File>);

struct File {
    store: ArtifactStore,
    /// Fetches the chunks that are not in the store.
    cluster: Option<(Artifacts, Handle)>,
    bytes: u64,
    chunks: Vec<Digest>,
    /// The most recently read chunks with their positions; the newest is the last.
    cache: Mutex<VecDeque<(usize, Bytes)>>,
}

impl Artifacts {
    /// Fetches all chunks of a file to this node and verifies them against the manifest, without holding the file in memory.
    pub fn open_verified<'a>(
        &'a self,
        artifact: &'a Artifact,
    ) -> BoxFuture<'a, Result<LocalArtifact, Failure>> {
        Box::pin(async move {
            let file = self.open_lazy(std::slice::from_ref(artifact))?;
            let mut hash = ContentHash::default();
            let mut remaining = artifact.bytes;
            for digest in &artifact.chunks {
                let chunk = self.chunk(*digest).await?;
                let expected = remaining.min(CHUNK_BYTES as u64);
                if chunk.len() as u64 != expected {
                    let reason = format!("a chunk has {} bytes, expected {expected}", chunk.len());
                    return Err(Failure::invalid("artifact.chunks", reason));
                }
                remaining -= expected;
                hash.update(&chunk);
            }
            let found = hash.finish();
            if found != artifact.digest {
                let reason = format!("the chunks of `{}` hash to {found}", artifact.name);
                return Err(Failure::invalid("artifact.sha256", reason));
            }
            Ok(file)
        })
    }

    /// Fetches all chunks of a multipart file to this node. A chunk is verified when it is read.
    pub fn open_multipart<'a>(
        &'a self,
        parts: &'a [Artifact],
    ) -> BoxFuture<'a, Result<LocalArtifact, Failure>> {
        Box::pin(async move {
            let file = self.open_lazy(parts)?;
            file.fetch(0..file.0.bytes).await?;
            Ok(file)
        })
    }

    /// Opens a multipart file without I/O. A read blocks while it fetches the chunks that this node lacks.
    pub fn open_lazy(&self, parts: &[Artifact]) -> Result<LocalArtifact, Failure> {
        let mut bytes = 0;
        let mut chunks = Vec::new();
        for (position, part) in parts.iter().enumerate() {
            check_size(part, FILE_BYTES_MAX)?;
            if position + 1 < parts.len() && !part.bytes.is_multiple_of(CHUNK_BYTES as u64) {
                let reason = format!("`{}` is not the last part and ends within a chunk", part.name);
                return Err(Failure::invalid("artifact.bytes", reason));
            }
            bytes += part.bytes;
            chunks.extend_from_slice(&part.chunks);
        }
        let runtime = Handle::try_current().map_err(|error| Failure::internal("opening a file", error))?;
        let cluster = Some((self.clone(), runtime));
        Ok(LocalArtifact::new(self.store.clone(), cluster, bytes, chunks))
    }
}

impl LocalArtifact {
    fn new(
        store: ArtifactStore,
        cluster: Option<(Artifacts, Handle)>,
        bytes: u64,
        chunks: Vec<Digest>,
    ) -> Self {
        let cache = Mutex::default();
        Self(Arc::new(File {
            store,
            cluster,
            bytes,
            chunks,
            cache,
        }))
    }

    /// Fetches the chunks of a byte range to this node concurrently. Unlike a read, it reports an outage as a transient error.
    /// Does nothing if this node may not cache them.
    pub fn fetch(&self, range: Range<u64>) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            let Some((artifacts, _)) = self.0.cluster.as_ref().filter(|(it, _)| it.may_cache()) else {
                return Ok(());
            };
            let position = |chunks: u64| usize::try_from(chunks).unwrap_or(usize::MAX);
            let end = position(range.end.div_ceil(CHUNK_BYTES as u64)).min(self.0.chunks.len());
            let start = position(range.start / CHUNK_BYTES as u64).min(end);
            let wanted = self.0.chunks[start..end].to_vec();
            let mut prefetched = stream::iter(wanted)
                .map(|digest| artifacts.clone().prefetch(digest))
                .buffer_unordered(CHUNK_CONCURRENCY);
            while let Some(digest) = prefetched.next().await {
                artifacts.renew(digest);
                if !self.0.store.contains(digest) {
                    return Err(Failure::unavailable(format!("artifact chunk {digest}")));
                }
            }
            Ok(())
        })
    }

    /// The content from `start` to the end of the chunk; empty at the end of the file.
    fn rest_of_chunk(&self, start: u64) -> io::Result<Bytes> {
        if start >= self.0.bytes {
            return Ok(Bytes::new());
        }
        let chunk_bytes = CHUNK_BYTES as u64;
        let position = usize::try_from(start / chunk_bytes).unwrap_or(usize::MAX);
        let offset = usize::try_from(start % chunk_bytes).unwrap_or(usize::MAX);
        let chunk = self.chunk(position)?;
        Ok(chunk.slice(offset.min(chunk.len())..))
    }

    fn chunk(&self, position: usize) -> io::Result<Bytes> {
        if let Some((_, chunk)) = self.cache().iter().find(|(known, _)| *known == position) {
            return Ok(chunk.clone());
        }
        let digest = self.0.chunks.get(position).copied();
        let digest = digest.ok_or(io::ErrorKind::UnexpectedEof)?;
        let chunk = self.load(digest)?;
        let before = position as u64 * CHUNK_BYTES as u64;
        let expected = (self.0.bytes - before).min(CHUNK_BYTES as u64);
        if chunk.len() as u64 != expected {
            let reason = format!("a chunk has {} bytes, expected {expected}", chunk.len());
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        let mut cache = self.cache();
        if cache.len() == CACHED_CHUNKS_MAX {
            cache.pop_front();
        }
        cache.push_back((position, chunk.clone()));
        Ok(chunk)
    }

    fn load(&self, digest: Digest) -> io::Result<Bytes> {
        let Some((artifacts, runtime)) = &self.0.cluster else {
            return self.0.store.get(digest).map_err(io::Error::other);
        };
        artifacts.renew(digest);
        self.0.store.get(digest).or_else(|_| {
            let fetch = || runtime.block_on(artifacts.chunk(digest));
            tokio::task::block_in_place(fetch).map_err(io::Error::other)
        })
    }

    fn cache(&self) -> MutexGuard<'_, VecDeque<(usize, Bytes)>> {
        self.0.cache.lock()
    }
}

impl Length for LocalArtifact {
    fn len(&self) -> u64 {
        self.0.bytes
    }
}

impl ChunkReader for LocalArtifact {
    type T = ArtifactReader;

    fn get_read(&self, start: u64) -> ParquetResult<ArtifactReader> {
        Ok(ArtifactReader {
            file: self.clone(),
            offset: start,
        })
    }

    fn get_bytes(&self, start: u64, length: usize) -> ParquetResult<Bytes> {
        let first = self.rest_of_chunk(start)?;
        if first.len() >= length {
            return Ok(first.slice(..length));
        }
        // The reader's length comes from the file's content, so it must not allocate more than the file has.
        let remaining = usize::try_from(self.0.bytes.saturating_sub(start)).unwrap_or(usize::MAX);
        if length > remaining {
            return Err(ParquetError::EOF(format!(
                "requested {length} bytes at {start}, but only {remaining} remain"
            )));
        }
        let mut found = BytesMut::with_capacity(length);
        found.extend_from_slice(&first);
        while found.len() < length {
            let more = self.rest_of_chunk(start + found.len() as u64)?;
            found.extend_from_slice(&more[..more.len().min(length - found.len())]);
        }
        Ok(found.freeze())
    }
}

/// Reads the file sequentially from an offset.
pub struct ArtifactReader {
    file: LocalArtifact,
    offset: u64,
}

impl Read for ArtifactReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let found = self.file.rest_of_chunk(self.offset)?;
        let count = found.len().min(buffer.len());
        buffer[..count].copy_from_slice(&found[..count]);
        self.offset += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_span_chunk_boundaries() {
        let dir = tempfile::tempdir().unwrap();
        let store = ArtifactStore::open(dir.path()).unwrap();
        let content: Vec<u8> = (0..CHUNK_BYTES * 5 / 2).map(|at| (at % 251) as u8).collect();
        let chunks = content.chunks(CHUNK_BYTES).map(|chunk| store.put(chunk).unwrap());
        let file = LocalArtifact::new(store.clone(), None, content.len() as u64, chunks.collect());
        assert_eq!(Length::len(&file), content.len() as u64);
        for (start, length) in [
            (0, 10),
            (CHUNK_BYTES - 5, 10),
            (3, content.len() - 3),
            (content.len(), 0),
        ] {
            let expected = &content[start..start + length];
            assert_eq!(file.get_bytes(start as u64, length).unwrap(), expected);
            let mut read = vec![0; length];
            file.get_read(start as u64)
                .unwrap()
                .read_exact(&mut read)
                .unwrap();
            assert_eq!(read, expected);
        }
        assert!(file.get_bytes(content.len() as u64 - 1, usize::MAX).is_err());
    }
}
