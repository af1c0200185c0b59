//! Periodically scrubs local chunks and replaces corrupt ones from other nodes. Also re-encrypts chunks that use an old data key.
//!
//! Reads detect corruption too, but an old model may go unread until its other copies are corrupt as well.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use covey_state::Digest;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{MissedTickBehavior, interval};

use super::{Artifacts, blocking};
use crate::context::Context;
use crate::error::chain;

/// How often all chunks are read.
const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// The interval between chunks, which limits reads to 32 MiB/s.
const CHUNK_INTERVAL: Duration = Duration::from_millis(31);
/// The retry interval and count for chunks that no peer returned. The peers may still be starting.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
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
    Box::pin(async move {
        let mut task = context.periodic("artifact scrub", SCRUB_INTERVAL);
        loop {
            task.tick().await;
            context.artifacts.check_all().await;
        }
    })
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

    /// Re-encrypts every chunk that uses an old data key. Unreadable chunks are left to the next scrub.
    pub fn renew_keys(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut throttle = interval(CHUNK_INTERVAL);
            throttle.set_missed_tick_behavior(MissedTickBehavior::Delay);
            for prefix in 0..=u8::MAX {
                for digest in self.chunks_with_prefix(prefix).await {
                    let store = self.store.clone();
                    match blocking(move || store.reencrypt(digest)).await {
                        Ok(false) => {}
                        Ok(true) => drop(throttle.tick().await),
                        Err(failure) => {
                            tracing::warn!(%digest, error = chain(&failure), "a stored chunk still has an older data key");
                        }
                    }
                }
            }
        })
    }

    /// The stored chunks whose digests begin with this byte.
    async fn chunks_with_prefix(&self, prefix: u8) -> Vec<Digest> {
        let store = self.store.clone();
        let listing = blocking(move || store.list_prefix(prefix)).await;
        listing.unwrap_or_else(|failure| {
            tracing::warn!(error = chain(&failure), "stored chunks could not be checked");
            Vec::new()
        })
    }

    async fn check_all(&self) {
        let mut throttle = interval(CHUNK_INTERVAL);
        throttle.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut corrupt = Vec::new();
        for prefix in 0..=u8::MAX {
            for digest in self.chunks_with_prefix(prefix).await {
                throttle.tick().await;
                if !self.is_intact(digest).await {
                    corrupt.push(digest);
                }
            }
        }
        let mut retries = interval(RETRY_INTERVAL);
        for _ in 0..RETRIES {
            let mut remaining = Vec::new();
            for digest in corrupt {
                match self.chunk(digest).await {
                    Ok(_) => tracing::warn!(%digest, "replaced a corrupt chunk from a peer"),
                    Err(_) => remaining.push(digest),
                }
            }
            if remaining.is_empty() {
                return;
            }
            corrupt = remaining;
            retries.tick().await;
        }
        tracing::error!(chunks = ?corrupt, "stored chunks are corrupt, and no other node has them");
    }

    /// Whether a chunk can be read, or was removed meanwhile.
    async fn is_intact(&self, digest: Digest) -> bool {
        let this = self.clone();
        let checked = blocking(move || {
            let checked = this
                .read_verified(digest)
                .and_then(|_| this.store.reencrypt(digest));
            Ok(checked.err().filter(covey_storage::Error::is_corruption))
        });
        let damage = checked.await.ok().flatten();
        if let Some(damage) = &damage {
            tracing::error!(%digest, damage = chain(damage), "a stored chunk is corrupt");
        }
        damage.is_none()
    }
}
