//! Tracks the jobs running on this node, so that their progress can be reported.
//!
//! Invariant: only one library-based training runs at a time, because each may need several times the memory of its training set.
//! Others wait in FIFO order and report which job they are waiting for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_proto::node::v1::WakeCoordinatorRequest;
use covey_proto::v1;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::context::Context;
use crate::error::Failure;

/// The maximum number of concurrent library-based trainings per node.
const CONCURRENT_FITS_MAX: usize = 1;
/// The time limit for waking another node's coordinator.
const WAKE_TIMEOUT: Duration = Duration::from_secs(1);

/// The jobs in progress on one node. Clones share them.
#[derive(Clone)]
pub struct RunningJobs {
    entries: Arc<Mutex<Entries>>,
    permits: Arc<Semaphore>,
    stopped: CancellationToken,
    submitted: Arc<Notify>,
}

#[derive(Default)]
struct Entries {
    next: u64,
    open: BTreeMap<u64, Entry>,
}

struct Entry {
    job: String,
    /// Whether a library is training this job, so that other jobs wait for it.
    is_fitting: bool,
    progress: v1::JobProgress,
}

/// An entry for work on a job; dropping it removes the entry.
pub struct ProgressGuard {
    jobs: RunningJobs,
    number: u64,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Default for RunningJobs {
    fn default() -> Self {
        Self {
            entries: Arc::default(),
            permits: Arc::new(Semaphore::new(CONCURRENT_FITS_MAX)),
            stopped: CancellationToken::new(),
            submitted: Arc::default(),
        }
    }
}

impl RunningJobs {
    /// Aborts running trainings at shutdown. Another node, or this one after a restart, reruns them.
    pub fn stop(&self) {
        self.stopped.cancel();
    }

    /// Makes this node's job runner look for new jobs.
    pub fn wake(&self) {
        self.submitted.notify_one();
    }

    /// Returns after a call of [`Self::wake`], including an earlier one.
    pub async fn woken(&self) {
        self.submitted.notified().await;
    }

    /// Whether the node is stopping.
    pub fn is_stopped(&self) -> bool {
        self.stopped.is_cancelled()
    }

    /// Runs `work`, and aborts it with an error if the node stops.
    pub async fn unless_stopped<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let done = self.stopped.run_until_cancelled(work).await;
        done.unwrap_or_else(|| Err(Failure::unavailable("a node that is shutting down")))
    }

    /// Adds an entry for work on a job.
    pub fn begin(&self, job: &str, progress: v1::JobProgress) -> ProgressGuard {
        let mut entries = self.entries();
        let number = entries.next;
        entries.next += 1;
        let entry = Entry {
            job: job.to_owned(),
            is_fitting: false,
            progress,
        };
        entries.open.insert(number, entry);
        ProgressGuard {
            jobs: self.clone(),
            number,
            _permit: None,
        }
    }

    /// Waits until no other job is trained by a library on this node.
    pub async fn wait_for_slot(&self, job: &str, rows: u64) -> ProgressGuard {
        let waiting = v1::JobProgress {
            stage: "waiting".to_owned(),
            rows,
            ..v1::JobProgress::default()
        };
        let mut guard = self.begin(job, waiting);
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        guard._permit = Some(permit.expect("the semaphore is never closed"));
        guard.update(|entry| {
            entry.is_fitting = true;
            "reading".clone_into(&mut entry.progress.stage);
        });
        guard
    }

    /// The progress of a job on this node; `None` if the node does not work on it.
    pub fn progress(&self, job: &str) -> Option<v1::JobProgress> {
        let entries = self.entries();
        let newest = entries.open.values().rfind(|entry| entry.job == job)?;
        let mut progress = newest.progress.clone();
        if progress.stage == "waiting"
            && let Some(active) = entries.open.values().find(|entry| entry.is_fitting)
        {
            progress.waits_for.clone_from(&active.job);
        }
        Some(progress)
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock()
    }
}

impl ProgressGuard {
    /// Replaces the progress.
    pub fn report(&self, progress: v1::JobProgress) {
        self.update(|entry| entry.progress = progress);
    }

    /// Updates the progress.
    pub fn set_stage(&self, stage: &str, done: u32, total: u32) {
        self.update(|entry| {
            stage.clone_into(&mut entry.progress.stage);
            entry.progress.done = done.into();
            entry.progress.total = total.into();
        });
    }

    fn update(&self, change: impl FnOnce(&mut Entry)) {
        if let Some(entry) = self.jobs.entries().open.get_mut(&self.number) {
            change(entry);
        }
    }
}

impl Drop for ProgressGuard {
    fn drop(&mut self) {
        self.jobs.entries().open.remove(&self.number);
    }
}

/// Notifies the leader of a new job's group. If that fails, the leader finds the job at its next poll.
pub fn wake_coordinator(context: &Context, job: &str) {
    let groups = &context.groups;
    let group = context.groups.group_of_name(job);
    let leader = groups.leader(group);
    for node in leader.map_or_else(|| groups.members(group), |leader| vec![leader]) {
        if node == groups.node() {
            context.jobs.wake();
        } else if let Ok(mut peer) = context.peers.node_peer(node) {
            let wake = async move { peer.wake_coordinator(WakeCoordinatorRequest {}).await.is_ok() };
            tokio::spawn(tokio::time::timeout(WAKE_TIMEOUT, wake));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn waiting_job_reports_its_blocker_and_eventually_runs() {
        let jobs = RunningJobs::default();
        let first = jobs.wait_for_slot("first", 7).await;
        first.set_stage("trees", 3, 50);
        let mut second = Box::pin(jobs.wait_for_slot("second", 9));
        assert!((&mut second).now_or_never().is_none());
        let waiting = jobs.progress("second").unwrap();
        assert_eq!(
            (waiting.stage.as_str(), waiting.waits_for.as_str()),
            ("waiting", "first")
        );
        let growing = jobs.progress("first").unwrap();
        assert_eq!((growing.done, growing.total, growing.rows), (3, 50, 7));
        drop(first);
        let _second = second.await;
        assert_eq!(jobs.progress("first"), None);
        assert_eq!(jobs.progress("second").unwrap().stage, "reading");
    }

    #[tokio::test]
    async fn cancelled_waiter_does_not_block_others() {
        let jobs = RunningJobs::default();
        let first = jobs.wait_for_slot("first", 1).await;
        assert!(jobs.wait_for_slot("gone", 1).now_or_never().is_none());
        drop(first);
        assert_eq!(jobs.progress("gone"), None);
        assert!(jobs.wait_for_slot("next", 1).now_or_never().is_some());
    }
}
