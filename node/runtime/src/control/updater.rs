//! Updates the copy: reads the changes in this node's replica of group 0 each time it has applied entries.

use std::sync::Arc;
use std::time::Duration;

use covey_cluster::Host;
use covey_state::GroupId;
use covey_storage::StateDb;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::ControlState;
use super::changes::Copies;
use crate::error::{Failure, chain};
use crate::periodic::TaskHealth;

/// How often to check for a replica of group 0, while this node has none.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// After a read that takes longer than this, the updater pauses for the same time.
const SLOW_READ_THRESHOLD: Duration = Duration::from_millis(5);

/// Updates `snapshots` as long as it has receivers. While the replica is being rebuilt, the last copy stays in place.
pub fn run_updater(
    host: Host,
    statedb: StateDb,
    snapshots: watch::Sender<Arc<ControlState>>,
    tasks: TaskHealth,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut newest = 0;
        let mut copies = None;
        while !snapshots.is_closed() {
            // A replica stopped by a fault still exists, but no longer applies entries.
            let is_running = |applied: &watch::Receiver<u64>| applied.has_changed().is_ok();
            let Some(mut applied) = host.applied(GroupId::CONTROL).filter(is_running) else {
                // A replica that stops at an entry while it is opened never runs. Operators still need to log in to skip that entry.
                if let Some(stop) = host.stopped_at(GroupId::CONTROL)
                    && stop > newest + 1
                {
                    newest = stop - 1;
                    let updated = update_once(&statedb, &mut copies, newest, &snapshots).await;
                    tasks.record("catalog", updated);
                }
                // sleep: no event reports a new replica.
                sleep(POLL_INTERVAL).await;
                continue;
            };
            loop {
                let index = *applied.borrow_and_update();
                // A replica that is rebuilt goes through old states again, which must not replace a newer copy.
                if index >= newest {
                    let started = Instant::now();
                    let updated = update_once(&statedb, &mut copies, index, &snapshots).await;
                    if let Err(failure) = &updated {
                        let failure = chain(failure);
                        tracing::error!(failure, "failed to read the catalog; keeping the previous copy");
                    }
                    tasks.record("catalog", updated);
                    newest = index;
                    if started.elapsed() > SLOW_READ_THRESHOLD {
                        // sleep: while a large catalog is declared, repeated copying must leave CPU time for other work.
                        sleep(started.elapsed()).await;
                    }
                }
                if applied.changed().await.is_err() {
                    break;
                }
            }
        }
    })
}

/// Publishes the current state. `index` was applied before, so the copy is at least that new. A failure clears `copies`, so
/// that the next update reads everything.
async fn update_once(
    statedb: &StateDb,
    copies: &mut Option<Copies>,
    index: u64,
    snapshots: &watch::Sender<Arc<ControlState>>,
) -> Result<(), Failure> {
    let previous = copies.take();
    let statedb = statedb.clone();
    let read = crate::blocking::spawn(move || {
        let (view, changed) = statedb.control_changes();
        Copies::advance(previous, &view, changed, index).map_err(Failure::from)
    });
    let read = read
        .await
        .map_err(|error| Failure::internal("reading the catalog", error))??;
    snapshots.send_replace(Arc::clone(&read.current));
    *copies = Some(read);
    Ok(())
}
