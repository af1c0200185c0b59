//! The low-priority threads of bulk work. It needs its own, because a thread cannot regain its priority.
//!
//! The operating system gives these threads whatever the others leave, and about a tenth of a contended CPU. Bulk work therefore slows down
//! under load, but never stops. The tasks and the blocking work that it starts run on the same threads.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::RemoteHandle;
use tokio::runtime::{Builder, Handle, Runtime};
use tracing::Instrument as _;

use super::lower_priority;

/// A task that blocks its thread must not stop all others.
const WORKERS_MIN: usize = 2;
/// How long shutdown waits for blocking work.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

thread_local! {
    static IS_BULK: Cell<bool> = const { Cell::new(false) };
}

/// Owns the threads. Dropping it cancels their tasks, and waits for their blocking work.
#[derive(Debug)]
pub struct BulkRuntime {
    bulk: Bulk,
    runtime: Option<Runtime>,
}

/// Starts work on the threads. Clones share them.
#[derive(Debug, Clone)]
pub struct Bulk(Handle);

impl BulkRuntime {
    /// Starts the threads for this many CPUs.
    pub fn start(cpus: usize) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(cpus.max(WORKERS_MIN))
            .thread_name("bulk")
            .on_thread_start(|| {
                IS_BULK.set(true);
                lower_priority();
            })
            .enable_all()
            .build()?;
        Ok(Self {
            bulk: Bulk(runtime.handle().clone()),
            runtime: Some(runtime),
        })
    }

    pub fn bulk(&self) -> Bulk {
        self.bulk.clone()
    }
}

impl Drop for BulkRuntime {
    fn drop(&mut self) {
        // Work that reads the stores must finish before the process exits. A runtime cannot be joined from within another.
        if let Some(runtime) = self.runtime.take() {
            std::thread::scope(|scope| drop(scope.spawn(|| runtime.shutdown_timeout(SHUTDOWN_TIMEOUT))));
        }
    }
}

impl Bulk {
    /// Runs bulk work on the current runtime, at its priority.
    pub fn on_current_runtime() -> Self {
        Self(Handle::current())
    }

    /// Whether this thread is one of a [`BulkRuntime`].
    pub(crate) fn is_current() -> bool {
        IS_BULK.get()
    }

    pub const fn handle(&self) -> &Handle {
        &self.0
    }

    /// Starts `work` in the caller's span. Dropping the result cancels it, and a panic continues in the caller.
    pub fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> RemoteHandle<T> {
        let (task, output) = work.in_current_span().remote_handle();
        self.0.spawn(task.boxed());
        output
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::super::priority::linux::NICENESS;
    use super::*;

    fn niceness() -> i32 {
        rustix::process::getpriority_process(None).unwrap()
    }

    #[tokio::test]
    async fn bulk_work_and_all_that_it_starts_have_one_low_priority() {
        let runtime = BulkRuntime::start(1).unwrap();
        let normal = niceness();
        let found = runtime.bulk().run(async {
            let task = tokio::spawn(async { niceness() }).await.unwrap();
            let blocking = tokio::task::spawn_blocking(niceness).await.unwrap();
            [niceness(), task, blocking]
        });
        assert_eq!(found.await, [(normal + NICENESS).min(19); 3]);
        assert_eq!(niceness(), normal);
    }
}
