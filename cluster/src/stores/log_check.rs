//! Rate-limited background verification of the logs after startup.
//!
//! Opening a log reads only its ends, so that the time for a restart does not grow with the log; `recovery.rs` in `covey-storage`
//! explains why a replica may vote before the rest was read. Corruption found here is treated like corruption found by a reader: the
//! replica reports it and is rebuilt from the others.

use std::sync::{Arc, Weak};

use covey_state::GroupId;
use covey_storage::{Error as StorageError, GroupLog};

use crate::blocking::blocking;
use crate::error::chain;
use crate::host::Inner;
use crate::stores::corruption::is_replica_corruption;
use crate::throttle::ByteThrottle;

/// Bytes per read.
const CHUNK_BYTES: usize = 1 << 20;

/// Verifies the logs of all groups that are open, one after the other, until the host shuts down or is dropped.
pub(crate) fn start(inner: &Arc<Inner>) {
    let groups = inner.replicas().iter().map(|replica| replica.group).collect();
    let bytes_per_second = inner.config.log_check_bytes_per_second;
    let mut closing = inner.closing();
    let inner = Arc::downgrade(inner);
    tokio::spawn(async move {
        tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => {}
            () = check_all(&inner, groups, ByteThrottle::new(bytes_per_second)) => {}
        }
    });
}

async fn check_all(inner: &Weak<Inner>, groups: Vec<GroupId>, mut throttle: ByteThrottle) {
    let replica = |group| inner.upgrade().and_then(|inner| inner.replica(group));
    for group in groups {
        // The group may have been closed in the meantime.
        let Some(log) = replica(group).map(|replica| replica.log()) else {
            continue;
        };
        let Err(error) = check(log, &mut throttle).await else {
            continue;
        };
        let reason = chain(&error);
        if is_replica_corruption(&error)
            && let Some(replica) = replica(group)
        {
            replica.mark_corrupt(&reason);
        } else {
            tracing::warn!(%group, error = reason, "the log of the group could not be verified");
        }
    }
}

/// Verifies one log.
async fn check(log: GroupLog, throttle: &mut ByteThrottle) -> Result<(), StorageError> {
    let mut next = 0;
    loop {
        let reader = log.clone();
        match blocking(move || reader.check(next, CHUNK_BYTES)).await {
            Ok(Ok(Some((after, bytes)))) => {
                next = after;
                throttle.consume(bytes as u64).await;
            }
            Ok(Ok(None)) => return Ok(()),
            Ok(Err(error)) => return Err(error),
            Err(panic) => {
                tracing::error!(group = %log.id(), %panic, "verifying a log panicked");
                return Ok(());
            }
        }
    }
}
