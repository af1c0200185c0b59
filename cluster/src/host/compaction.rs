//! Makes a group's state durable and physically removes deleted records.
//!
//! A deleted record stays in the log until it is purged, and in state files until they are compacted. This module forces both.

use std::sync::Arc;
use std::time::Duration;

use covey_state::GroupId;
use covey_storage::Error as StorageError;
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use super::Host;
use crate::blocking::blocking;
use crate::error::Error;
use crate::replica::Replica;
use crate::stores::retention::PurgeMode;

/// Poll interval while waiting for a log purge or for views to be dropped, which takes milliseconds.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Host {
    /// Triggers a snapshot of this node's replica: it makes the state durable, so that the log may be purged up to there.
    ///
    /// # Errors
    /// [`Error::NotHosted`] or [`Error::Stopped`] when no replica runs here.
    pub fn snapshot(&self, group: GroupId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let replica = self.inner.hosted(group)?;
            let triggered = replica.raft.trigger().snapshot().await;
            triggered.map_err(|fatal| Error::Stopped {
                group,
                reason: fatal.to_string(),
            })
        })
    }

    /// Purges the local log up to `through` and compacts the group's files to remove all data deleted by then. A member that
    /// still needs those entries gets a snapshot. Takes at most as long as rewriting the group. Returns the size of the new state files.
    ///
    /// # Errors
    /// [`Error::NotHosted`] when there is no local replica, [`Error::Deadline`] when the purge times out or an older view stays
    /// open too long.
    pub async fn compact(
        &self,
        group: GroupId,
        through: u64,
        deadline: impl Into<Instant> + Send,
    ) -> Result<u64, Error> {
        self.compact_until(group, through, deadline.into()).await
    }

    fn compact_until(
        &self,
        group: GroupId,
        through: u64,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move {
            let replica = self.purge_log(group, through, deadline).await?;
            // A partially received snapshot also holds old data.
            if let Ok(mut partial) = replica.snapshots.partial.try_lock() {
                *partial = None;
            }
            let log = replica.log();
            let state = self.inner.stores.statedb.group(group);
            // An erasure cannot delete the hidden leftovers of a split.
            let purging = state.clone();
            run_rewrite(group, move || {
                purging.finish_purge()?;
                purging.refresh_dropped()
            })
            .await?;
            self.wait_for_older_views(group, deadline).await?;
            run_rewrite(group, move || {
                log.compact()?;
                state.compact(through)
            })
            .await
        })
    }

    /// Purges the local log up to `through`. A member that still needs those entries gets a snapshot.
    async fn purge_log(
        &self,
        group: GroupId,
        through: u64,
        deadline: Instant,
    ) -> Result<Arc<Replica>, Error> {
        let replica = self.inner.hosted(group)?;
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        while !replica.is_purged(through)? {
            // A replica that has left the node meanwhile is never purged.
            self.inner.hosted(group)?;
            replica.purge(through, PurgeMode::Force);
            if timeout_at(deadline, ticks.tick()).await.is_err() {
                return Err(Error::Deadline {
                    group,
                    operation: "purging the log",
                    last_error: format!("entries up to {through} are still in use"),
                });
            }
        }
        Ok(replica)
    }

    /// An upper bound on the bytes that [`Self::reclaim_log`] would free.
    pub fn log_bytes_through(&self, group: GroupId, through: u64) -> u64 {
        let replica = self.inner.replica(group);
        let unpurged = replica.filter(|replica| matches!(replica.is_purged(through), Ok(false)));
        unpurged.map_or(0, |replica| replica.log().bytes())
    }

    /// Purges the local log up to `through`, and returns its disk space.
    ///
    /// # Errors
    /// As [`Self::compact`].
    pub fn reclaim_log(
        &self,
        group: GroupId,
        through: u64,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let log = self.purge_log(group, through, deadline).await?.log();
            run_rewrite(group, move || log.compact()).await
        })
    }

    /// Frees the disk space of the data that a group has deleted from its state, and returns the size of the new files. Takes as long as
    /// rewriting the group.
    ///
    /// # Errors
    /// As [`Self::compact`].
    pub fn reclaim_state(&self, group: GroupId, deadline: Instant) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move {
            let state = self.inner.stores.statedb.group(group);
            let reading = state.clone();
            let read = move || {
                let deleted = reading.deleted()?;
                reading.refresh_dropped()?;
                Ok(deleted)
            };
            let deleted = run_rewrite(group, read).await?;
            self.wait_for_older_views(group, deadline).await?;
            run_rewrite(group, move || state.reclaim(deleted)).await
        })
    }

    /// Compacts away the data of groups that have left this node, to make it unreadable and reclaim disk space.
    ///
    /// # Errors
    /// [`Error::Deadline`] when an older view stays open too long, others when the files cannot be written.
    pub async fn compact_erased(&self, deadline: impl Into<Instant> + Send) -> Result<(), Error> {
        self.compact_erased_until(deadline.into()).await
    }

    fn compact_erased_until(&self, deadline: Instant) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let statedb = self.inner.stores.statedb.clone();
            for group in run_rewrite(GroupId::CONTROL, move || statedb.erased_groups()).await? {
                self.wait_for_older_views(group, deadline).await?;
                let log = self.inner.stores.raftdb.group(group);
                let statedb = self.inner.stores.statedb.clone();
                run_rewrite(group, move || {
                    log.compact()?;
                    statedb.compact_erased(group)
                })
                .await?;
                tracing::info!(%group, "removed all on-disk data of a group that has left this node");
            }
            Ok(())
        })
    }

    /// Rewrites database files that are encrypted with an old data key. Stops early on shutdown.
    ///
    /// # Errors
    /// When the files cannot be written.
    pub fn reencrypt(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let raftdb = self.inner.stores.raftdb.clone();
            let statedb = self.inner.stores.statedb.clone();
            let closing = self.inner.closing();
            run_rewrite(GroupId::CONTROL, move || {
                let should_continue = || !*closing.borrow();
                raftdb.reencrypt(&should_continue)?;
                statedb.reencrypt(&should_continue)
            })
            .await
        })
    }

    /// Waits until all older views are dropped, since they pin data on disk. Views retained only for reuse are dropped here; a
    /// replica comparison that uses one must restart.
    async fn wait_for_older_views(&self, group: GroupId, deadline: Instant) -> Result<(), Error> {
        self.inner.pinned.clear();
        self.inner.transport.retry_cache.clear();
        let statedb = &self.inner.stores.statedb;
        let sequence = statedb.sequence();
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        while statedb.has_view_before(sequence) {
            if timeout_at(deadline, ticks.tick()).await.is_err() {
                return Err(Error::Deadline {
                    group,
                    operation: "rewriting the files",
                    last_error: "an older view of the state is still open".to_owned(),
                });
            }
        }
        Ok(())
    }
}

/// Runs a file rewrite on a blocking thread.
async fn run_rewrite<T: Send + 'static>(
    group: GroupId,
    work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> Result<T, Error> {
    let done = blocking(work).await.map_err(|panic| Error::Stopped {
        group,
        reason: panic.to_string(),
    })?;
    done.map_err(Error::storage("rewrite the files", group))
}
