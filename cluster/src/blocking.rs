//! Runs work that may wait for the disk.
//!
//! The work runs on a blocking thread, so that it delays no task. A runtime with a single thread, such as that of the simulation,
//! runs it directly in the caller: there, a fixed order of events matters more than avoiding the wait.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

/// How long bulk work waits for its turn. Other work may be waiting for the disk, and must not hold it up for longer.
const BULK_WAIT_MAX: Duration = Duration::from_secs(1);

/// Low-priority threads, of which one per CPU normally runs. Each runnable thread gets its share of a CPU, so many would outweigh a request.
#[derive(Debug, Clone)]
pub struct BulkThreads {
    runtime: Handle,
    permits: Arc<Semaphore>,
}

impl BulkThreads {
    /// Uses the blocking threads of this runtime.
    pub fn new(runtime: Handle, cpus: usize) -> Self {
        let permits = Arc::new(Semaphore::new(cpus));
        Self { runtime, permits }
    }
}

/// The work panicked.
#[derive(Debug, thiserror::Error)]
#[error("blocking disk task panicked: {0}")]
pub(crate) struct Panicked(String);

/// Runs the work and returns its result.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Panicked> {
    if is_single_threaded(&Handle::current()) {
        return catch_unwind(AssertUnwindSafe(work)).map_err(|panic| Panicked(panic_message(&*panic)));
    }
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|error| Panicked(error.to_string()))
}

/// Like [`blocking`], on the [low-priority threads](crate::HostConfig::bulk) if there are any.
pub(crate) async fn blocking_in_bulk<T: Send + 'static>(
    bulk: Option<&BulkThreads>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Panicked> {
    let Some(bulk) = bulk else {
        return blocking(work).await;
    };
    let permit = Arc::clone(&bulk.permits).acquire_owned();
    let permit = tokio::time::timeout(BULK_WAIT_MAX, permit).await;
    let work = move || {
        let _permit = permit;
        work()
    };
    let result = bulk.runtime.spawn_blocking(work).await;
    result.map_err(|error| Panicked(error.to_string()))
}

/// Runs the work in the background on a multi-threaded runtime, and inline otherwise.
pub(crate) fn spawn_detached(work: impl FnOnce() + Send + 'static) {
    match Handle::try_current() {
        Ok(runtime) if !is_single_threaded(&runtime) => drop(runtime.spawn_blocking(work)),
        Ok(_) | Err(_) => work(),
    }
}

fn is_single_threaded(runtime: &Handle) -> bool {
    runtime.runtime_flavor() == RuntimeFlavor::CurrentThread
}

/// The message of a caught panic.
pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "no panic message".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn single_threaded_runtime_runs_work_inline() {
        let caller = std::thread::current().id();
        assert_eq!(
            blocking(move || std::thread::current().id()).await.unwrap(),
            caller
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn multi_threaded_runtime_runs_work_on_another_thread() {
        let caller = std::thread::current().id();
        assert_ne!(
            blocking(move || std::thread::current().id()).await.unwrap(),
            caller
        );
    }

    #[tokio::test]
    async fn panic_becomes_error_with_its_message() {
        let panicked = blocking(|| panic!("a test's panic")).await.unwrap_err();
        assert!(panicked.to_string().contains("a test's panic"), "{panicked}");
    }
}
