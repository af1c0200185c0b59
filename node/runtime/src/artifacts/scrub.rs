//! Periodically scrubs local chunks and replaces corrupt ones from other nodes. Also re-encrypts chunks that use an old data key.
//!
//! Reads detect corruption too, but an old model may go unread until its other copies are corrupt as well.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use covey_proto::retry::RetryPolicy;
use covey_state::Digest;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::{Artifacts, blocking};
use crate::context::Context;
use crate::error::{Failure, chain};

/// How often all chunks are read.
const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// The interval between chunks, which limits reads to 32 MiB/s.
const CHUNK_INTERVAL: Duration = Duration::from_millis(31);
/// The retry interval and count for chunks that no peer returned. The peers may still be starting.
const RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_secs(10));
const RETRIES: u32 = 30;

/// The local chunks that failed their latest checksum test. They stay on disk until they are replaced, but do not count as copies.
#[derive(Default)]
pub(super) struct CorruptChunks(Mutex<BTreeSet<Digest>>);

impl CorruptChunks {
    pub(super) fn contains(&self, digest: Digest) -> bool {
        self.lock().contains(&digest)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<Digest>> {
        self.0.lock()
    }
}

/// Scrubs all chunks periodically.
pub fn run_scrubber(context: Context) -> BoxFuture<'static, ()> {
    let task = context.periodic("artifact scrub", SCRUB_INTERVAL);
    task.run(context, |context| Box::pin(context.artifacts.check_all()))
}

impl Artifacts {
    /// Reads a local chunk, and remembers whether it is corrupt. Blocks.
    pub(super) fn read_verified(&self, digest: Digest) -> Result<Bytes, covey_storage::Error> {
        let read = self.store.get(digest);
        match &read {
            Err(error) if error.is_corruption() => self.corrupt.lock().insert(digest),
            Ok(_) | Err(_) => self.corrupt.lock().remove(&digest),
        };
        read
    }

    /// Re-encrypts every chunk that uses an old data key. Corrupt chunks are left to the next scrub.
    pub fn renew_keys(&self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            let mut throttle = interval(CHUNK_INTERVAL);
            throttle.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut result = Ok(());
            for prefix in 0..=u8::MAX {
                let chunks = match self.chunks_with_prefix(prefix).await {
                    Ok(chunks) => chunks,
                    Err(failure) => {
                        result = result.and(Err(failure));
                        continue;
                    }
                };
                for digest in chunks {
                    match self.renew_key(digest).await {
                        Ok(false) => {}
                        Ok(true) => drop(throttle.tick().await),
                        Err(failure) => {
                            tracing::warn!(%digest, error = chain(&failure), "a stored chunk still has an older data key");
                            if !matches!(&failure, Failure::Storage(error) if error.is_corruption()) {
                                result = result.and(Err(failure));
                            }
                        }
                    }
                }
            }
            result
        })
    }

    /// Returns whether the chunk was rewritten. It may have been removed meanwhile.
    async fn renew_key(&self, digest: Digest) -> Result<bool, Failure> {
        let store = self.store.clone();
        blocking(move || match store.reencrypt(digest) {
            Err(_) if !store.contains(digest) => Ok(false),
            renewed => renewed,
        })
        .await
    }

    /// The stored chunks whose digests begin with this byte.
    async fn chunks_with_prefix(&self, prefix: u8) -> Result<Vec<Digest>, Failure> {
        let store = self.store.clone();
        blocking(move || store.list_prefix(prefix)).await
    }

    async fn check_all(&self) -> Result<(), Failure> {
        let mut throttle = interval(CHUNK_INTERVAL);
        throttle.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut corrupt = Vec::new();
        let mut result = Ok(());
        for prefix in 0..=u8::MAX {
            let chunks = match self.chunks_with_prefix(prefix).await {
                Ok(chunks) => chunks,
                Err(failure) => {
                    result = result.and(Err(failure));
                    continue;
                }
            };
            for digest in chunks {
                throttle.tick().await;
                match self.is_intact(digest).await {
                    Ok(true) => {}
                    Ok(false) => corrupt.push(digest),
                    Err(failure) => result = result.and(Err(failure)),
                }
            }
        }
        self.replace_corrupt(corrupt).await.and(result)
    }

    /// Replaces corrupt chunks with the copies of other nodes.
    async fn replace_corrupt(&self, mut corrupt: Vec<Digest>) -> Result<(), Failure> {
        for retries in 0..RETRIES {
            let mut remaining = Vec::new();
            for digest in corrupt {
                match self.chunk(digest).await {
                    Ok(_) => tracing::warn!(%digest, "replaced a corrupt chunk from a peer"),
                    Err(_) => remaining.push(digest),
                }
            }
            if remaining.is_empty() {
                return Ok(());
            }
            corrupt = remaining;
            // sleep: no event reports that a peer has started.
            sleep(RETRY.delay(retries)).await;
        }
        tracing::error!(chunks = ?corrupt, "stored chunks are corrupt, and no other node has them");
        let reason = format!("no other node has {} of them", corrupt.len());
        Err(Failure::internal("replacing corrupt chunks", reason))
    }

    /// Whether a chunk matches its checksum, or was removed meanwhile.
    async fn is_intact(&self, digest: Digest) -> Result<bool, Failure> {
        let this = self.clone();
        let checked = blocking(move || {
            let checked = this
                .read_verified(digest)
                .and_then(|_| this.store.reencrypt(digest));
            match checked {
                Err(error) if error.is_corruption() => Ok(Some(error)),
                Err(error) if this.store.contains(digest) => Err(error),
                Ok(_) | Err(_) => Ok(None),
            }
        });
        let damage = checked.await?;
        if let Some(damage) = &damage {
            tracing::error!(%digest, damage = chain(damage), "a stored chunk is corrupt");
        }
        Ok(damage.is_none())
    }
}
