//! Long-running work that must not slow down requests, mainly loading and testing models. Each task gets its own low-priority
//! thread.
//!
//! Invariants: tasks use no compute pool slot. A panic becomes an error for the caller. A task that times out releases its slot,
//! and is not started again while it is still running.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Semaphore, oneshot};
use tracing::Span;

use super::slot::{Overdue, Slot};
use crate::blocking::{Output, Work};
use crate::error::Failure;
use crate::scheduler::lower_priority;

/// Runs background tasks. Clones share the concurrency limit.
#[derive(Debug, Clone)]
pub struct Background {
    slots: Arc<Semaphore>,
    /// The slot of [`Self::reserved`].
    reserved_slot: Arc<Semaphore>,
    overdue: Arc<Mutex<BTreeMap<String, Overdue>>>,
}

impl Background {
    /// Allows `slots` concurrent tasks, and at least one.
    pub fn new(slots: usize) -> Self {
        Self {
            slots: Arc::new(Semaphore::new(slots.max(1))),
            reserved_slot: Arc::new(Semaphore::new(1)),
            overdue: Arc::default(),
        }
    }

    /// Runs tasks in one further slot, for those that must not wait behind slow ones.
    #[must_use]
    pub fn reserved(&self) -> Self {
        Self {
            slots: Arc::clone(&self.reserved_slot),
            ..self.clone()
        }
    }

    /// One slot for every two CPUs of the machine.
    pub fn from_cpu_count() -> Self {
        Self::new(std::thread::available_parallelism().map_or(1, usize::from) / 2)
    }

    /// Runs `work`, identified by `name`, and waits up to `limit` after it starts.
    pub async fn run<T, F>(&self, name: &str, limit: Duration, work: F) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        self.run_erased(name, limit, Work::new(work))
            .await
            .map(Output::into_value)
    }

    fn run_erased<'a>(
        &'a self,
        name: &'a str,
        limit: Duration,
        work: Work,
    ) -> BoxFuture<'a, Result<Output, Failure>> {
        Box::pin(async move {
            let permit = Arc::clone(&self.slots).acquire_owned().await;
            let slot = Slot::new(permit.expect("the semaphore is never closed"));
            if self.is_running(name) {
                return Err(Failure::internal(name, "an earlier attempt is still running"));
            }
            let (sender, receiver) = oneshot::channel();
            let span = Span::current();
            let held = slot.clone();
            let work = move || {
                let _held = held;
                lower_priority();
                let result = catch_unwind(AssertUnwindSafe(|| span.in_scope(|| work.run())));
                // An error means that the caller has stopped waiting.
                let _ = sender.send(result);
            };
            let thread = std::thread::Builder::new().name("background".to_owned());
            thread.spawn(work).map_err(|error| Failure::Unavailable {
                what: format!("a thread for {name}"),
                source: Some(error.into()),
            })?;
            match tokio::time::timeout(limit, receiver).await {
                Ok(Ok(Ok(value))) => Ok(value),
                Ok(Ok(Err(panic))) => Err(Failure::panicked(name, panic)),
                Ok(Err(_)) => Err(Failure::internal(name, "its thread has ended")),
                Err(_) => {
                    self.overdue().insert(name.to_owned(), slot.abandon());
                    let reason = format!("it did not end within {} s", limit.as_secs_f64());
                    Err(Failure::internal(name, reason))
                }
            }
        })
    }

    /// Spawns a long-lived worker thread. It takes no slot, so the caller must limit the number of such threads.
    pub fn spawn_worker(&self, name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), Failure> {
        let span = Span::current();
        let thread = std::thread::Builder::new().name(name.to_owned());
        let spawned = thread.spawn(move || {
            lower_priority();
            span.in_scope(work);
        });
        spawned.map(drop).map_err(|error| Failure::Unavailable {
            what: format!("a thread for {name}"),
            source: Some(error.into()),
        })
    }

    fn is_running(&self, name: &str) -> bool {
        let mut overdue = self.overdue();
        overdue.retain(|_, work| !work.is_finished());
        overdue.contains_key(name)
    }

    fn overdue(&self) -> MutexGuard<'_, BTreeMap<String, Overdue>> {
        self.overdue.lock()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::error::chain;

    const LONG: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn panic_becomes_an_error_with_its_message() {
        let background = Background::new(1);
        let failed = background.run("reading x", LONG, || -> u8 { panic!("a bad node") });
        let failed = failed.await.unwrap_err();
        assert_eq!(chain(&failed), "reading x failed: it panicked: a bad node");
        assert_eq!(background.run("reading x", LONG, || 1).await.unwrap(), 1);
    }

    #[tokio::test]
    async fn stuck_task_times_out_and_is_not_started_twice() {
        let background = Background::new(1);
        let (release, released) = mpsc::channel::<()>();
        let limit = Duration::from_millis(20);
        let endless = background.run("trying x", limit, move || released.recv());
        let message = chain(&endless.await.unwrap_err());
        assert_eq!(message, "trying x failed: it did not end within 0.02 s");
        let again = background.run("trying x", LONG, || 1).await.unwrap_err();
        assert!(chain(&again).contains("still running"), "{again}");
        assert_eq!(background.run("trying y", LONG, || 1).await.unwrap(), 1);
        release.send(()).unwrap();
        while background.is_running("trying x") {
            tokio::task::yield_now().await;
        }
        assert_eq!(background.run("trying x", LONG, || 1).await.unwrap(), 1);
    }
}
