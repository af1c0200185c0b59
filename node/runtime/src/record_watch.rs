//! Waits for changes of single records, with one task for each group instead of a timer for each record.
//!
//! For example, a deployment reads its alias, and passes that record to [`RecordWatch::changed`]. The group's task reads all watched
//! records after new log entries, and wakes the deployment if its record differs.
//!
//! Invariants: values are compared, so a change before the call is not missed. A waiter is woken by dropping it, so a failed read or
//! task also wakes it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_state::{GroupId, Key, Record};
use futures::future::OptionFuture;
use parking_lot::Mutex;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use crate::caller::Caller;
use crate::group_client::GroupClient;

/// How often a group is read if this node has no running replica of it.
const REMOTE_INTERVAL: Duration = Duration::from_millis(500);
/// How often a group is read without new entries, because a recovery can replace the state at an index.
const LOCAL_INTERVAL: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const KEYS_PER_READ_MAX: usize = 256;

/// Watches records as the nearest replica has them. Clones share the tasks, which end with the last clone.
#[derive(Clone)]
pub struct RecordWatch {
    groups: GroupClient,
    pause: Duration,
    /// The queues are bounded by the number of watching objects, each of which waits for one change at a time.
    tasks: Arc<Mutex<BTreeMap<GroupId, mpsc::UnboundedSender<Waiter>>>>,
}

/// A possible change of a record. Dropping it ends the watch.
pub struct RecordChange(oneshot::Receiver<()>);

impl RecordWatch {
    /// `pause` is the minimum time between two reads of a group, which bounds their cost while it is busy.
    pub fn new(groups: GroupClient, pause: Duration) -> Self {
        let tasks = Arc::default();
        Self { groups, pause, tasks }
    }

    /// Occurs when the record at `key` differs from `seen`, or cannot be read.
    pub fn changed(&self, group: GroupId, key: Key, seen: Option<Record>) -> RecordChange {
        let (wake, woken) = oneshot::channel();
        let mut tasks = self.tasks.lock();
        let task = tasks.entry(group).or_insert_with(|| {
            let (sender, added) = mpsc::unbounded_channel();
            tokio::spawn(run(self.groups.clone(), group, self.pause, added));
            sender
        });
        if task.send(Waiter { key, seen, wake }).is_err() {
            tasks.remove(&group);
        }
        RecordChange(woken)
    }
}

impl RecordChange {
    /// Whether the record should be read again. If so, the value is spent.
    pub fn has_occurred(&mut self) -> bool {
        !matches!(self.0.try_recv(), Err(TryRecvError::Empty))
    }

    /// Completes when the record should be read again.
    pub async fn occurred(self) {
        // The sender is only ever dropped.
        let _ = self.0.await;
    }
}

struct Waiter {
    key: Key,
    seen: Option<Record>,
    wake: oneshot::Sender<()>,
}

/// The waiters of one group.
struct Waiters {
    added: Vec<Waiter>,
    /// Those whose records were unchanged at `index`, which is trusted until `expires`.
    unchanged: Vec<Waiter>,
    index: Option<u64>,
    expires: Instant,
}

impl Waiters {
    const fn new(now: Instant) -> Self {
        Self {
            added: Vec::new(),
            unchanged: Vec::new(),
            index: None,
            expires: now,
        }
    }

    /// Removes the waiters whose records must be read. `index` is the local replica's applied index from before that read.
    fn take_due(&mut self, index: Option<u64>, now: Instant) -> Vec<Waiter> {
        let mut due = std::mem::take(&mut self.added);
        if index != self.index || self.expires <= now {
            due.append(&mut self.unchanged);
            self.index = index;
            self.expires = now + if index.is_some() { LOCAL_INTERVAL } else { REMOTE_INTERVAL };
        }
        due.retain(|waiter| !waiter.wake.is_closed());
        due
    }

    /// Keeps the waiters whose records are unchanged, and wakes the others, including those beyond the end of `records`.
    fn compare(&mut self, due: Vec<Waiter>, records: Vec<Option<Record>>) {
        for (waiter, record) in due.into_iter().zip(records) {
            if waiter.seen == record {
                self.unchanged.push(waiter);
            }
        }
    }
}

async fn run(
    groups: GroupClient,
    group: GroupId,
    pause: Duration,
    mut added: mpsc::UnboundedReceiver<Waiter>,
) {
    let mut waiters = Waiters::new(Instant::now());
    loop {
        while let Ok(waiter) = added.try_recv() {
            waiters.added.push(waiter);
        }
        let started = Instant::now();
        let is_local = groups.serves(group, Consistency::Local);
        let mut applied = groups
            .applied(group)
            .filter(|it| is_local && it.has_changed().is_ok());
        let index = applied.as_mut().map(|it| *it.borrow_and_update());
        let due = waiters.take_due(index, started);
        let keys: Vec<Key> = due.iter().map(|waiter| waiter.key.clone()).collect();
        let records = read(&groups, group, &keys).await;
        waiters.compare(due, records);
        let is_watched = !waiters.unchanged.is_empty();
        let expires = waiters.expires;
        let has_entries = OptionFuture::from(applied.map(|mut it| async move { it.changed().await }));
        tokio::select! {
            waiter = added.recv() => match waiter {
                Some(waiter) => waiters.added.push(waiter),
                None => return,
            },
            Some(_) = has_entries, if is_watched => {}
            // sleep: no event reports the entries of another node's replica.
            () = sleep_until(expires), if is_watched => {}
        }
        // sleep: limits the rate of reads.
        sleep_until(started + pause).await;
    }
}

/// The records up to the first failure, which their waiters then encounter and report.
async fn read(groups: &GroupClient, group: GroupId, keys: &[Key]) -> Vec<Option<Record>> {
    let mut records = Vec::with_capacity(keys.len());
    for keys in keys.chunks(KEYS_PER_READ_MAX) {
        let caller = Caller::internal("watch").with_deadline(Instant::now() + READ_TIMEOUT);
        let Ok(page) = groups
            .get_many(&caller, group, keys.to_vec(), Consistency::Local)
            .await
        else {
            break;
        };
        records.extend(page);
    }
    records
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Watches a record that does not exist.
    fn watch(waiters: &mut Waiters, number: usize) -> RecordChange {
        let (wake, woken) = oneshot::channel();
        let key = Key::View(number.to_string());
        waiters.added.push(Waiter {
            key,
            seen: None,
            wake,
        });
        RecordChange(woken)
    }

    /// Runs a pass in which only the record `existing` exists, and returns the number of records read.
    fn pass(waiters: &mut Waiters, index: Option<u64>, now: Instant, existing: &str) -> usize {
        let due = waiters.take_due(index, now);
        let existing = Key::View(existing.to_owned());
        let records: Vec<_> = due
            .iter()
            .map(|it| (it.key == existing).then_some(Record::Marker))
            .collect();
        let count = records.len();
        waiters.compare(due, records);
        count
    }

    #[test]
    fn idle_group_is_not_read_and_a_change_wakes_only_its_waiter() {
        let now = Instant::now();
        let mut waiters = Waiters::new(now);
        let mut changes: Vec<_> = (0..500).map(|number| watch(&mut waiters, number)).collect();
        assert_eq!(pass(&mut waiters, Some(1), now, ""), 500);
        assert_eq!(pass(&mut waiters, Some(1), now + REMOTE_INTERVAL, ""), 0);
        pass(&mut waiters, Some(2), now, "7");
        for (number, change) in changes.iter_mut().enumerate() {
            assert_eq!(change.has_occurred(), number == 7);
        }
        let mut late = watch(&mut waiters, 7);
        assert_eq!(pass(&mut waiters, Some(2), now, "7"), 1);
        assert!(late.has_occurred(), "the change preceded the watch");
        drop(changes);
        assert_eq!(pass(&mut waiters, Some(3), now, ""), 0);
    }

    #[test]
    fn change_without_a_new_local_index_is_found() {
        for (index, interval) in [(None, REMOTE_INTERVAL), (Some(1), LOCAL_INTERVAL)] {
            let now = Instant::now();
            let mut waiters = Waiters::new(now);
            let mut change = watch(&mut waiters, 0);
            pass(&mut waiters, index, now, "");
            assert!(!change.has_occurred());
            pass(&mut waiters, index, now + interval, "0");
            assert!(change.has_occurred());
        }
    }

    #[test]
    fn failed_read_wakes_its_waiters() {
        let mut waiters = Waiters::new(Instant::now());
        let mut change = watch(&mut waiters, 0);
        let due = waiters.take_due(Some(1), Instant::now());
        waiters.compare(due, Vec::new());
        assert!(change.has_occurred());
    }
}
