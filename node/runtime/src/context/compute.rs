//! A bounded pool for work that keeps a CPU or RocksDB busy for more than about a millisecond.
//!
//! Invariants: at most one job per CPU runs at a time, and others queue in FIFO order. Request work has the same number of
//! separate slots, so jobs never block it. Only abandoned work exceeds these limits. Jobs run on low-priority threads, so
//! requests win CPU contention.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::runtime::{self, Handle, Runtime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinError;
use tokio::time::{Instant, timeout_at};
use tracing::Span;

use super::background::lower_priority;
use super::slot::{Overdue, Slot};
use crate::blocking::{Output, Work};

/// How long shutdown waits for running work.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// The pool. Clones share it.
#[derive(Debug, Clone)]
pub struct ComputePool {
    slots: usize,
    jobs: Arc<Semaphore>,
    requests: Arc<Semaphore>,
    job_threads: Arc<JobThreads>,
}

/// Jobs need their own threads, because a thread cannot regain its priority. Only this runtime's blocking pool is used.
#[derive(Debug)]
struct JobThreads {
    pool: Handle,
    runtime: Option<Runtime>,
}

impl JobThreads {
    fn new() -> Self {
        let mut builder = runtime::Builder::new_current_thread();
        let runtime = builder
            .thread_name("jobs")
            .on_thread_start(lower_priority)
            .build();
        let runtime = runtime.expect("a runtime without drivers needs no OS resources");
        Self {
            pool: runtime.handle().clone(),
            runtime: Some(runtime),
        }
    }
}

impl Drop for JobThreads {
    fn drop(&mut self) {
        // Work that reads the stores must finish before the process exits. A runtime cannot be joined from within another.
        if let Some(runtime) = self.runtime.take() {
            std::thread::scope(|scope| drop(scope.spawn(|| runtime.shutdown_timeout(SHUTDOWN_TIMEOUT))));
        }
    }
}

impl ComputePool {
    /// A pool with this many slots for jobs and as many for requests, and at least one for each.
    pub fn new(slots: usize) -> Self {
        let slots = slots.max(1);
        Self {
            slots,
            jobs: Arc::new(Semaphore::new(slots)),
            requests: Arc::new(Semaphore::new(slots)),
            job_threads: Arc::new(JobThreads::new()),
        }
    }

    /// A pool with one slot for each CPU of the machine.
    pub fn from_cpu_count() -> Self {
        Self::new(std::thread::available_parallelism().map_or(1, usize::from))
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
        Box::pin(async move {
            run(&self.job_threads.pool, permit(&self.jobs).await, move || {
                work.run()
            })
            .await
        })
    }

    /// Like [`Self::run`], for work that a request or the cluster is waiting for.
    pub async fn run_now<T, F>(&self, work: F) -> T
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        run(&Handle::current(), permit(&self.requests).await, work).await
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
        let Ok(permit) = timeout_at(deadline, permit(&self.requests)).await else {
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

    use super::*;

    #[tokio::test]
    async fn abandoned_work_releases_its_slot() {
        let pool = ComputePool::new(1);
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
        let pool = ComputePool::new(1);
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
        let pool = ComputePool::new(1);
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        assert_eq!(pool.run(niceness).await, (niceness() + 10).min(19));
        assert_eq!(pool.run_now(niceness).await, niceness());
    }

    #[tokio::test]
    async fn work_does_not_start_after_its_deadline() {
        let pool = ComputePool::new(1);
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
