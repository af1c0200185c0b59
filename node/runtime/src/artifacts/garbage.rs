//! Tracks how long local chunks have been unreferenced or surplus, and deletes them after a grace period.
//!
//! Invariant: a chunk is deleted only if, for the whole period, no pass found a reference to it and nothing wrote, read or checked
//! it. A record commits only after its chunks were checked, so it cannot reference a deleted one.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use covey_state::Digest;
use covey_storage::{ArtifactStore, Error};

use super::{Artifacts, blocking};
use crate::error::Failure;

/// Chunks with their last write times.
type Chunks = BTreeMap<Digest, SystemTime>;

/// The candidates for deletion, each with its last write time and the start of its grace period.
#[derive(Debug, Default)]
pub(super) struct IdleChunks(Mutex<BTreeMap<Digest, (SystemTime, Instant)>>);

impl Artifacts {
    /// Every chunk on this node, with its last write time.
    pub async fn list_local(&self) -> Result<Chunks, Failure> {
        let store = self.store.clone();
        blocking(move || list(&store)).await
    }

    /// Records that exactly these chunks are unreferenced, and deletes those whose grace period has ended. Returns their number.
    pub async fn collect_garbage(&self, unreferenced: Chunks, grace: Duration) -> Result<usize, Failure> {
        let this = self.clone();
        blocking(move || {
            this.unreferenced
                .sweep(&this.store, &unreferenced, (Instant::now(), grace))
        })
        .await
    }

    /// Records that exactly these chunks belong on other nodes, and returns those that were not used for `idle`.
    pub fn idle_surplus(&self, surplus: &Chunks, idle: Duration) -> Vec<Digest> {
        self.surplus.mark(surplus, (Instant::now(), idle))
    }

    /// Deletes chunks that [`Self::idle_surplus`] returned, unless they were used since. Returns their number.
    pub async fn remove_surplus(&self, chunks: Vec<Digest>) -> Result<usize, Failure> {
        let this = self.clone();
        blocking(move || this.surplus.remove(&this.store, &chunks)).await
    }

    /// Restarts a chunk's grace periods. Call this before looking for the chunk.
    pub(super) fn renew(&self, digest: Digest) {
        self.unreferenced.renew(digest);
        self.surplus.renew(digest);
    }
}

impl IdleChunks {
    fn renew(&self, digest: Digest) {
        self.marks().remove(&digest);
    }

    fn sweep(
        &self,
        store: &ArtifactStore,
        chunks: &Chunks,
        period: (Instant, Duration),
    ) -> Result<usize, Error> {
        self.remove(store, &self.mark(chunks, period))
    }

    /// Replaces the candidates, and returns those whose grace period has ended.
    fn mark(&self, chunks: &Chunks, (now, grace): (Instant, Duration)) -> Vec<Digest> {
        let mut marks = self.marks();
        marks.retain(|digest, (written, _)| chunks.get(digest) == Some(written));
        let mut expired = Vec::new();
        for (digest, written) in chunks {
            let (_, since) = *marks.entry(*digest).or_insert((*written, now));
            if now.duration_since(since) >= grace {
                expired.push(*digest);
            }
        }
        expired
    }

    /// Deletes the chunks that are still candidates.
    fn remove(&self, store: &ArtifactStore, chunks: &[Digest]) -> Result<usize, Error> {
        let mut deleted = 0;
        for digest in chunks {
            // Holding the lock orders the deletion with `renew`.
            let mut marks = self.marks();
            if let Some((written, _)) = marks.remove(digest) {
                store.remove(*digest, written)?;
                deleted += 1;
            }
        }
        Ok(deleted)
    }

    fn marks(&self) -> MutexGuard<'_, BTreeMap<Digest, (SystemTime, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn list(store: &ArtifactStore) -> Result<Chunks, Error> {
    let mut chunks = Chunks::new();
    for prefix in 0..=u8::MAX {
        let digests = store.list_prefix(prefix)?.into_iter();
        chunks.extend(digests.filter_map(|digest| Some((digest, store.put_at(digest)?))));
    }
    Ok(chunks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_chunks_that_stay_unused_for_the_whole_period_are_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let store = ArtifactStore::open(directory.path()).unwrap();
        let chunks =
            ["garbage", "referenced", "read", "uploaded"].map(|it| store.cache(it.as_bytes()).unwrap());
        let (marks, start, hour) = (IdleChunks::default(), Instant::now(), Duration::from_secs(3_600));
        let pass = |hours: u32, referenced: &[Digest]| {
            let mut unreferenced = list(&store).unwrap();
            unreferenced.retain(|digest, _| !referenced.contains(digest));
            marks
                .sweep(&store, &unreferenced, (start + hours * hour, 24 * hour))
                .unwrap();
            chunks.map(|digest| store.contains(digest))
        };
        assert_eq!(pass(0, &[]), [true; 4]);
        assert_eq!(pass(23, &[chunks[1]]), [true; 4]);
        marks.renew(chunks[2]);
        store.put(b"uploaded").unwrap();
        assert_eq!(pass(24, &[]), [false, true, true, true]);
        assert_eq!(pass(48, &[chunks[1]]), [false, true, false, false]);
    }

    #[test]
    fn chunk_that_is_used_after_its_grace_period_is_retained() {
        let directory = tempfile::tempdir().unwrap();
        let store = ArtifactStore::open(directory.path()).unwrap();
        let chunks = ["idle", "checked"].map(|it| store.cache(it.as_bytes()).unwrap());
        let marks = IdleChunks::default();
        let expired = marks.mark(&list(&store).unwrap(), (Instant::now(), Duration::ZERO));
        marks.renew(chunks[1]);
        assert_eq!(marks.remove(&store, &expired).unwrap(), 1);
        assert_eq!(chunks.map(|digest| store.contains(digest)), [false, true]);
    }
}
