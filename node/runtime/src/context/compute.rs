//! A bounded pool for work that keeps a CPU or RocksDB busy for more than about a millisecond.
//!
//! Invariants: at most one job per CPU runs at a time, and others queue in FIFO order. Requests have the same number of separate
//! slots, and so have the requests that are bulk work. Only abandoned work exceeds these limits. Jobs and bulk work run on
//! low-priority threads, so other requests win CPU contention.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinError;
use tokio::time::{Instant, timeout_at};
use tracing::Span;

use super::slot::{Overdue, Slot};
use crate::blocking::{Output, Work};
use crate::scheduler::{Bulk, CpuUse};

/// The pool. Clones share it.
#[derive(Debug, Clone)]
pub struct ComputePool {
    slots: usize,
    jobs: Arc<Semaphore>,
    requests: Arc<Semaphore>,
    bulk_requests: Arc<Semaphore>,
    bulk: Bulk,
}

impl ComputePool {
    /// A pool with this many slots for each kind of work, and at least one.
    pub fn new(slots: usize, bulk: Bulk) -> Self {
        let slots = slots.max(1);
        Self {
            slots,
            jobs: Arc::new(Semaphore::new(slots)),
            requests: Arc::new(Semaphore::new(slots)),
            bulk_requests: Arc::new(Semaphore::new(slots)),
            bulk,
        }
    }

    /// The concurrency limit for each kind of work.
    pub const fn slots(&self) -> usize {
        self.slots
    }

    /// Runs a job outside the async worker threads, in the span of the caller. A panic in `work` continues in the caller.
    pub async fn run<T, F>(&self, work: F) -> T
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        self.run_erased(Work::new(work)).await.into_value()
    }

    fn run_erased(&self, work: Work) -> BoxFuture<'_, Output> {
        Box::pin(async move { run(self.bulk.handle(), permit(&self.jobs).await, move || work.run()).await })
    }

    /// Like [`Self::run`], for work that a request or the cluster is waiting for.
    pub async fn run_now<T, F>(&self, work: F) -> T
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let cpu_use = CpuUse::begin();
        let work = move || match cpu_use {
            Some(cpu_use) => cpu_use.run(work),
            None => work(),
        };
        run(&Handle::current(), permit(self.request_slots()).await, work).await
    }

    /// The slots for the work of the current task. One with a low priority must not hold those that predictions wait for.
    fn request_slots(&self) -> &Arc<Semaphore> {
        if Bulk::is_current() { &self.bulk_requests } else { &self.requests }
    }

    /// Like [`Self::run_now`], but gives up at `deadline` or when `cancelled` completes, which is first polled when the work
    /// starts. Unfinished work cannot be stopped, but its slot is released.
    pub async fn run_until<T, F>(
        &self,
        deadline: Instant,
        cancelled: impl Future<Output = ()>,
        work: F,
    ) -> Result<T, Overdue>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let Ok(permit) = timeout_at(deadline, permit(self.request_slots())).await else {
            return Err(Overdue::not_started());
        };
        let slot = Slot::new(permit);
        let span = Span::current();
        let held = slot.clone();
        let job = tokio::task::spawn_blocking(move || {
            let _held = held;
            span.in_scope(work)
        });
        tokio::select! {
            biased;
            job = timeout_at(deadline, job) => match job {
                Ok(job) => Ok(unwrap_join(job).await),
                Err(_) => Err(slot.abandon()),
            },
            () = cancelled => Err(slot.abandon()),
        }
    }
}

async fn permit(slots: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    let permit = Arc::clone(slots).acquire_owned().await;
    permit.expect("the semaphore is never closed")
}

async fn run<T, F>(threads: &Handle, permit: OwnedSemaphorePermit, work: F) -> T
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    let span = Span::current();
    let job = threads.spawn_blocking(move || {
        let _permit = permit;
        span.in_scope(work)
    });
    unwrap_join(job.await).await
}

async fn unwrap_join<T>(job: Result<T, JoinError>) -> T {
    match job {
        Ok(value) => value,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and drops the caller next.
            Err(_) => std::future::pending().await,
        },
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn abandoned_work_releases_its_slot() {
        let pool = ComputePool::new(1, Bulk::on_current_runtime());
        let (release, released) = mpsc::channel::<()>();
        let soon = Instant::now() + Duration::from_millis(20);
        let overdue = pool
            .run_until(soon, pending(), move || released.recv())
            .await
            .unwrap_err();
        assert!(!overdue.is_finished());
        assert_eq!(pool.run_now(|| 1).await, 1, "the only slot is free again");
        release.send(()).unwrap();
        while !overdue.is_finished() {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn a_job_does_not_hold_up_a_request() {
        let pool = ComputePool::new(1, Bulk::on_current_runtime());
        let (release, released) = mpsc::channel::<()>();
        let busy = tokio::spawn({
            let pool = pool.clone();
            async move { pool.run(move || released.recv()).await }
        });
        while pool.jobs.available_permits() > 0 {
            tokio::task::yield_now().await;
        }
        let soon = Instant::now() + Duration::from_secs(60);
        assert_eq!(pool.run_until(soon, pending(), || 1).await.unwrap(), 1);
        release.send(()).unwrap();
        busy.await.unwrap().unwrap();
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_job_has_a_lower_priority_than_a_request() {
        let runtime = crate::scheduler::BulkRuntime::start(1).unwrap();
        let pool = ComputePool::new(1, runtime.bulk());
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        assert_eq!(pool.run(niceness).await, (niceness() + 10).min(19));
        assert_eq!(pool.run_now(niceness).await, niceness());
    }

    #[tokio::test]
    async fn work_does_not_start_after_its_deadline() {
        let pool = ComputePool::new(1, Bulk::on_current_runtime());
        let (release, released) = mpsc::channel::<()>();
        let busy = tokio::spawn({
            let pool = pool.clone();
            async move { pool.run_now(move || released.recv()).await }
        });
        while pool.requests.available_permits() > 0 {
            tokio::task::yield_now().await;
        }
        let soon = Instant::now() + Duration::from_millis(20);
        let late = pool.run_until(soon, pending(), || panic!("it is too late")).await;
        assert!(late.unwrap_err().is_finished());
        release.send(()).unwrap();
        busy.await.unwrap().unwrap();
    }
}
