//! Tracks how long local chunks have been unreferenced or surplus, and deletes them after a grace period.
//!
//! Invariant: a chunk is deleted only if, for the whole period, no pass found a reference to it and nothing wrote, read or checked
//! it. A record commits only after its chunks were checked, so it cannot reference a deleted one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime};

use covey_state::Digest;
use covey_storage::{ArtifactStore, Error};
use parking_lot::{Mutex, MutexGuard};

use super::{Artifacts, Ledger, blocking};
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

    /// The size of each chunk's file; 0 if it is not on this node.
    pub async fn disk_bytes(&self, chunks: Vec<Digest>) -> Result<Vec<(Digest, u64)>, Failure> {
        let store = self.store.clone();
        let measure = move |digest: Digest| (digest, store.disk_bytes(digest).unwrap_or_default());
        blocking(move || Ok(chunks.into_iter().map(measure).collect())).await
    }

    /// Records that exactly these chunks are unreferenced, and deletes those that are not held and whose grace period has ended.
    /// Returns their number.
    pub async fn collect_garbage(&self, unreferenced: Chunks, grace: Duration) -> Result<usize, Failure> {
        let this = self.clone();
        blocking(move || {
            let period = (Instant::now(), grace);
            Ok(this
                .unreferenced
                .sweep(&this.store, &this.ledger, unreferenced, period))
        })
        .await?
    }

    /// The record of held and collected chunks.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Records which held chunks are unreferenced. If the list `is_final`, no others are held from now on.
    pub async fn hold(&self, unreferenced: BTreeSet<Digest>, is_final: bool) -> Result<(), Failure> {
        let this = self.clone();
        let written = blocking(move || Ok(this.ledger.hold(unreferenced, is_final))).await?;
        written.map_err(|error| Failure::internal("recording held chunks", error))
    }

    /// Ends the hold of these chunks. Their grace period starts with the next pass.
    pub async fn release(&self, chunks: Vec<Digest>) -> Result<(), Failure> {
        let this = self.clone();
        let written = blocking(move || Ok(this.ledger.release(&chunks))).await?;
        written.map_err(|error| Failure::internal("recording released chunks", error))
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
        ledger: &Ledger,
        mut chunks: Chunks,
        period: (Instant, Duration),
    ) -> Result<usize, Failure> {
        chunks.retain(|digest, _| !ledger.is_held(digest));
        let expired = self.mark(&chunks, period);
        let deleted = self.remove(store, &expired);
        let recorded = ledger.record_collected(&expired, |digest| store.contains(digest));
        let deleted = deleted?;
        recorded.map_err(|error| Failure::internal("recording deleted chunks", error))?;
        Ok(deleted)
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
        self.0.lock()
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
        let marks = IdleChunks::default();
        let start = Instant::now();
        let hour = Duration::from_secs(3_600);
        let ledger = Ledger::open(directory.path());
        ledger.hold(BTreeSet::new(), true).unwrap();
        let pass = |hours: u32, referenced: &[Digest]| {
            let mut unreferenced = list(&store).unwrap();
            unreferenced.retain(|digest, _| !referenced.contains(digest));
            marks
                .sweep(&store, &ledger, unreferenced, (start + hours * hour, 24 * hour))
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
    fn a_held_chunk_is_deleted_one_grace_period_after_its_release() {
        let directory = tempfile::tempdir().unwrap();
        let store = ArtifactStore::open(directory.path()).unwrap();
        let ledger = Ledger::open(directory.path());
        let chunk = store.put(b"upload").unwrap();
        let marks = IdleChunks::default();
        let start = Instant::now();
        let grace = Duration::from_secs(300);
        let pass = |number: u32| {
            let period = (start + number * grace, grace);
            marks
                .sweep(&store, &ledger, list(&store).unwrap(), period)
                .unwrap()
        };
        assert_eq!([0, 1].map(pass), [0, 0]);
        ledger.hold([chunk].into(), true).unwrap();
        assert_eq!([2, 3].map(pass), [0, 0]);
        ledger.release(&[chunk]).unwrap();
        assert_eq!([4, 5].map(pass), [0, 1]);
        assert!(ledger.is_collected(&chunk) && !store.contains(chunk));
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
