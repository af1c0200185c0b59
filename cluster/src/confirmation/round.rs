//! Request coalescing: one expensive operation serves all callers that arrived before it started.
//!
//! Invariant: a caller gets the result of a round that began after the call. That is what makes one quorum round enough for any
//! number of linearizable reads.

use std::future::Future;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

/// Why a round produced no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RoundError {
    /// Too many callers are waiting.
    Full,
    /// The round panicked.
    Lost,
}

/// Runs one operation in rounds, for many callers.
#[derive(Debug)]
pub(crate) struct Rounds<T> {
    waiting: Mutex<Waiters<T>>,
    callers_max: usize,
    /// The host's runtime. A round serves all callers, so it must not have the priority of the first.
    runtime: tokio::runtime::Handle,
}

#[derive(Debug)]
struct Waiters<T> {
    running: bool,
    callers: Vec<oneshot::Sender<T>>,
}

impl<T: Clone + Send + 'static> Rounds<T> {
    pub(crate) fn new(callers_max: usize) -> Arc<Self> {
        let waiting = Waiters {
            running: false,
            callers: Vec::new(),
        };
        Arc::new(Self {
            waiting: Mutex::new(waiting),
            callers_max,
            runtime: tokio::runtime::Handle::current(),
        })
    }

    /// Waits for the result of the next round. `round` runs the operation, unless another caller's task is already running.
    pub(crate) async fn join<F, R>(self: &Arc<Self>, round: F) -> Result<T, RoundError>
    where
        F: Fn() -> R + Send + 'static,
        R: Future<Output = T> + Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        let first = {
            let mut waiting = self.lock();
            if waiting.callers.len() >= self.callers_max {
                return Err(RoundError::Full);
            }
            waiting.callers.push(sender);
            !std::mem::replace(&mut waiting.running, true)
        };
        if first {
            // In a separate task, because the caller may give up while others still wait.
            self.runtime.spawn(RoundTask(Arc::clone(self)).run(round));
        }
        receiver.await.map_err(|_| RoundError::Lost)
    }

    fn lock(&self) -> MutexGuard<'_, Waiters<T>> {
        self.waiting.lock()
    }
}

/// The task that runs the rounds. If it panics, the waiting callers get an error, and the next caller starts a new task.
struct RoundTask<T: Clone + Send + 'static>(Arc<Rounds<T>>);

impl<T: Clone + Send + 'static> RoundTask<T> {
    async fn run<F, R>(self, round: F)
    where
        F: Fn() -> R + Send + 'static,
        R: Future<Output = T> + Send + 'static,
    {
        loop {
            let callers = {
                let mut waiting = self.0.lock();
                if waiting.callers.is_empty() {
                    waiting.running = false;
                    return;
                }
                std::mem::take(&mut waiting.callers)
            };
            let result = round().await;
            for caller in callers {
                // An error means that the caller has given up.
                let _ = caller.send(result.clone());
            }
        }
    }
}

impl<T: Clone + Send + 'static> Drop for RoundTask<T> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let mut waiting = self.0.lock();
            waiting.running = false;
            waiting.callers.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn callers_share_the_next_round() {
        let rounds: Arc<Rounds<u64>> = Rounds::new(10);
        let calls = Arc::new(AtomicU64::new(0));
        let gate = Arc::new(Semaphore::new(0));
        let call = || {
            let rounds = Arc::clone(&rounds);
            let calls = Arc::clone(&calls);
            let gate = Arc::clone(&gate);
            tokio::spawn(async move {
                let operation = move || {
                    let calls = Arc::clone(&calls);
                    let gate = Arc::clone(&gate);
                    async move {
                        let number = calls.fetch_add(1, Ordering::SeqCst);
                        gate.acquire().await.unwrap().forget();
                        number
                    }
                };
                rounds.join(operation).await.unwrap()
            })
        };
        let first = call();
        while calls.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        let late: Vec<_> = (0..5).map(|_| call()).collect();
        while rounds.lock().callers.len() < 5 {
            tokio::task::yield_now().await;
        }
        gate.add_permits(2);
        assert_eq!(first.await.unwrap(), 0);
        for caller in late {
            assert_eq!(caller.await.unwrap(), 1);
        }
    }

    #[tokio::test]
    async fn panic_is_reported_and_next_caller_starts_a_new_task() {
        let rounds: Arc<Rounds<u64>> = Rounds::new(10);
        let broken = || async { panic!("a test's panic") };
        assert_eq!(rounds.join(broken).await, Err(RoundError::Lost));
        assert_eq!(rounds.join(|| async { 7 }).await, Ok(7));
    }
}
