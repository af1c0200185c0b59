//! The committer's FIFO queue. It is shared by all groups, bounded in bytes, and never blocks the submitter.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use covey_state::GroupId;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::Backlog;
use super::job::Job;
use crate::error::Error;

/// How long a batch waits for announced jobs. This is about the duration of the sync that they would otherwise need.
const ANNOUNCED_WAIT_MAX: Duration = Duration::from_micros(750);

/// Jobs waiting for the committer.
#[derive(Debug)]
pub(super) struct Queue {
    state: Mutex<QueueState>,
    changed: Condvar,
    /// Queued bytes, readable without the lock.
    queued_bytes: AtomicUsize,
    bytes_max: usize,
    batch_bytes_max: usize,
}

#[derive(Debug, Default)]
struct QueueState {
    jobs: VecDeque<Job>,
    bytes: usize,
    /// The groups that are about to submit a job.
    announced: BTreeSet<GroupId>,
    closed: bool,
    failure: Option<Arc<Error>>,
}

/// A rejected job and the reason.
#[derive(Debug)]
pub(super) struct RejectedJob {
    pub(super) error: Error,
    pub(super) job: Job,
}

impl Queue {
    pub(super) fn new(bytes_max: usize, batch_bytes_max: usize) -> Self {
        Self {
            state: Mutex::default(),
            changed: Condvar::new(),
            queued_bytes: AtomicUsize::new(0),
            bytes_max,
            batch_bytes_max,
        }
    }

    /// Makes the next batch wait for a job of this group, for at most [`ANNOUNCED_WAIT_MAX`].
    pub(super) fn announce(&self, group: GroupId) {
        self.state.lock().announced.insert(group);
    }

    /// Enqueues a job, or returns it with an error.
    pub(super) fn push(&self, job: Job) -> Result<(), Box<RejectedJob>> {
        let mut state = self.state.lock();
        if let Some(cause) = &state.failure {
            let error = Error::Stopped {
                cause: Arc::clone(cause),
            };
            return Err(Box::new(RejectedJob { error, job }));
        }
        // An empty queue admits an oversized job, which would otherwise never fit.
        if !state.jobs.is_empty() && state.bytes + job.size > self.bytes_max {
            let error = Error::Busy {
                queued_bytes: state.bytes,
                limit_bytes: self.bytes_max,
            };
            return Err(Box::new(RejectedJob { error, job }));
        }
        state.bytes += job.size;
        self.queued_bytes.store(state.bytes, Ordering::Relaxed);
        state.announced.remove(&job.cell.group);
        state.jobs.push_back(job);
        // The first job starts the wait for announced jobs, and the last of those ends it.
        let wakes = state.jobs.len() == 1 || state.announced.is_empty();
        drop(state);
        if wakes {
            self.changed.notify_one();
        }
        Ok(())
    }

    /// Waits for jobs and takes as many as fit into one batch; `None` once the queue is closed and empty.
    pub(super) fn next_batch(&self) -> Option<Vec<Job>> {
        let mut state = self.state.lock();
        self.changed
            .wait_while(&mut state, |state| state.jobs.is_empty() && !state.closed);
        let is_incomplete = |state: &mut QueueState| !state.announced.is_empty() && !state.closed;
        self.changed
            .wait_while_for(&mut state, is_incomplete, ANNOUNCED_WAIT_MAX);
        // A job that never arrives delays only one batch.
        state.announced.clear();
        self.take_batch(state)
    }

    /// Like [`Queue::next_batch`], but does not wait for jobs; `None` if there are none.
    pub(super) fn try_next_batch(&self) -> Option<Vec<Job>> {
        self.take_batch(self.state.lock())
    }

    fn take_batch(&self, mut state: MutexGuard<'_, QueueState>) -> Option<Vec<Job>> {
        let mut batch = vec![state.jobs.pop_front()?];
        let mut bytes = batch[0].size;
        while let Some(job) = state.jobs.front()
            && bytes + job.size <= self.batch_bytes_max
        {
            bytes += job.size;
            batch.extend(state.jobs.pop_front());
        }
        state.bytes -= bytes;
        self.queued_bytes.store(state.bytes, Ordering::Relaxed);
        Some(batch)
    }

    /// How far the committer is behind.
    pub(super) fn backlog(&self) -> Backlog {
        Backlog {
            queued_bytes: self.queued_bytes.load(Ordering::Relaxed),
            limit_bytes: self.bytes_max,
        }
    }

    /// The failure that stopped the log, if there was one.
    pub(super) fn failure(&self) -> Option<Error> {
        self.state.lock().failure.as_ref().map(|cause| Error::Stopped {
            cause: Arc::clone(cause),
        })
    }

    /// Rejects all future jobs with `cause`.
    pub(super) fn fail(&self, cause: Error) {
        self.state.lock().failure.get_or_insert_with(|| Arc::new(cause));
    }

    /// Signals that no more jobs will be submitted.
    pub(super) fn close(&self) {
        self.state.lock().closed = true;
        self.changed.notify_one();
    }
}
