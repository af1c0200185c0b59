//! Makes a group's state durable and physically removes deleted records.
//!
//! A deleted record stays in the log until it is purged, and in state files until they are compacted. This module forces both.

use std::time::Duration;

use covey_state::GroupId;
use covey_storage::Error as StorageError;
use tokio::time::{Instant, timeout_at};

use super::Host;
use crate::blocking::blocking;
use crate::error::Error;
use crate::retention::Needed;

/// Poll interval while waiting for a log purge or for views to be dropped, which takes milliseconds.
const LOOK_EVERY: Duration = Duration::from_millis(50);

impl Host {
    /// Triggers a snapshot of this node's replica: it makes the state durable, so that the log may be purged up to there.
    ///
    /// # Errors
    /// [`Error::NotHosted`] or [`Error::Stopped`] when no replica runs here.
    pub async fn snapshot(&self, group: GroupId) -> Result<(), Error> {
        let replica = self.inner.hosted(group)?;
        let triggered = replica.raft.trigger().snapshot().await;
        triggered.map_err(|fatal| Error::Stopped {
            group,
            reason: fatal.to_string(),
        })
    }

    /// Purges the local log up to `through` and compacts the group's files to remove all data deleted by then. A member that
    /// still needs those entries gets a snapshot. Takes as long as rewriting the group.
    ///
    /// # Errors
    /// [`Error::NotHosted`] when there is no local replica, [`Error::Deadline`] when the purge times out or an older view stays
    /// open too long.
    pub async fn scour(
        &self,
        group: GroupId,
        through: u64,
        deadline: impl Into<Instant> + Send,
    ) -> Result<(), Error> {
        let (replica, deadline) = (self.inner.hosted(group)?, deadline.into());
        let mut looks = tokio::time::interval(LOOK_EVERY);
        while !replica.is_purged(through)? {
            // A replica that has left the node meanwhile is never purged.
            self.inner.hosted(group)?;
            replica.purge(through, Needed::Goes);
            if timeout_at(deadline, looks.tick()).await.is_err() {
                return Err(Error::Deadline {
                    group,
                    operation: "purging the log",
                    obstacle: format!("entries up to {through} are still in use"),
                });
            }
        }
        // A partially received snapshot also holds old data.
        if let Ok(mut partial) = replica.snapshots.partial.try_lock() {
            *partial = None;
        }
        self.earlier_views_end(group, deadline).await?;
        let (log, state) = (replica.log(), self.inner.stores.statedb.group(group));
        rewritten(group, move || {
            log.scour()?;
            state.scour(through)
        })
        .await
    }

    /// Compacts away the data of groups that have left this node, to make it unreadable and reclaim disk space.
    ///
    /// # Errors
    /// [`Error::Deadline`] when an older view stays open too long, others when the files cannot be written.
    pub async fn scour_remains(&self, deadline: impl Into<Instant> + Send) -> Result<(), Error> {
        let (deadline, statedb) = (deadline.into(), self.inner.stores.statedb.clone());
        for group in rewritten(GroupId::CONTROL, move || statedb.remains()).await? {
            self.earlier_views_end(group, deadline).await?;
            let log = self.inner.stores.raftdb.group(group);
            let statedb = self.inner.stores.statedb.clone();
            rewritten(group, move || {
                log.scour()?;
                statedb.scour_remains(group)
            })
            .await?;
            tracing::info!(%group, "removed all on-disk data of a group that has left this node");
        }
        Ok(())
    }

    /// Rewrites database files that are encrypted with an old data key. Stops early on shutdown.
    ///
    /// # Errors
    /// When the files cannot be written.
    pub async fn renew_keys(&self) -> Result<(), Error> {
        let (raftdb, statedb) = (
            self.inner.stores.raftdb.clone(),
            self.inner.stores.statedb.clone(),
        );
        let closing = self.inner.closing();
        rewritten(GroupId::CONTROL, move || {
            let goes_on = || !*closing.borrow();
            raftdb.renew_keys(&goes_on)?;
            statedb.renew_keys(&goes_on)
        })
        .await
    }

    /// Waits until all older views are dropped, since they pin data on disk. Views retained only for reuse are dropped here; a
    /// replica comparison that uses one must restart.
    async fn earlier_views_end(&self, group: GroupId, deadline: Instant) -> Result<(), Error> {
        self.inner.pinned.clear();
        self.inner.transport.unsent.clear();
        let statedb = &self.inner.stores.statedb;
        let moment = statedb.moment();
        let mut looks = tokio::time::interval(LOOK_EVERY);
        while statedb.is_seen_from_before(moment) {
            if timeout_at(deadline, looks.tick()).await.is_err() {
                return Err(Error::Deadline {
                    group,
                    operation: "rewriting the files",
                    obstacle: "an older view of the state is still open".to_owned(),
                });
            }
        }
        Ok(())
    }
}

/// Runs a file rewrite on a blocking thread.
async fn rewritten<T: Send + 'static>(
    group: GroupId,
    work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> Result<T, Error> {
    let done = blocking(work).await.map_err(|panic| Error::Stopped {
        group,
        reason: panic.to_string(),
    })?;
    done.map_err(Error::storage("rewrite the files", group))
}
