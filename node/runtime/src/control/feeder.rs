//! Updates the copy: reads this node's replica of group 0 each time it has applied entries.

use std::sync::Arc;
use std::time::Duration;

use covey_cluster::Host;
use covey_state::GroupId;
use covey_storage::StateDb;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::ControlState;
use crate::error::{Failure, chain};

/// How often to check for a replica of group 0, while this node has none.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// After a read that takes longer than this, the updater pauses for the same time.
const LONG_COPY: Duration = Duration::from_millis(5);

/// Updates `copies` as long as it has receivers. While the replica is being rebuilt, the last copy stays in place.
pub async fn feed(host: Host, statedb: StateDb, copies: watch::Sender<Arc<ControlState>>) {
    let mut newest = 0;
    while !copies.is_closed() {
        // A replica stopped by a fault still exists, but no longer applies entries.
        let is_running = |applied: &watch::Receiver<u64>| applied.has_changed().is_ok();
        let Some(mut applied) = host.applied(GroupId::CONTROL).filter(is_running) else {
            // sleep: no event reports a new replica.
            sleep(LOOK_EVERY).await;
            continue;
        };
        loop {
            let index = *applied.borrow_and_update();
            // A replica that is rebuilt goes through old states again, which must not replace a newer copy.
            if index >= newest {
                let begun = Instant::now();
                feed_once(&statedb, index, &copies).await;
                newest = index;
                if begun.elapsed() > LONG_COPY {
                    // sleep: while a large catalog is declared, repeated copying must leave CPU time for other work.
                    sleep(begun.elapsed()).await;
                }
            }
            if applied.changed().await.is_err() {
                break;
            }
        }
    }
}

async fn feed_once(statedb: &StateDb, index: u64, copies: &watch::Sender<Arc<ControlState>>) {
    let statedb = statedb.clone();
    let read = tokio::task::spawn_blocking(move || read(&statedb, index)).await;
    match read {
        Ok(Ok(copy)) => drop(copies.send_replace(Arc::new(copy))),
        Ok(Err(failure)) => {
            let failure = chain(&failure);
            tracing::error!(failure, "failed to read the catalog; keeping the previous copy");
        }
        Err(error) => tracing::error!(%error, "failed to read the catalog; keeping the previous copy"),
    }
}

/// Reads the current state. `index` was applied before, so the copy is at least that new.
fn read(statedb: &StateDb, index: u64) -> Result<ControlState, Failure> {
    let view = statedb.group(GroupId::CONTROL).read();
    Ok(ControlState::read(&view, index)?)
}
