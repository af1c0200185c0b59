//! Applies the small batches of many groups one after another on one blocking thread.
//!
//! The groups of a node commit together, and waking a thread for each costs more than applying a few entries. A batch that has
//! waited for [`WAIT_MAX`] starts another thread, so that a slow group does not hold up the others.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::blocking::{panic_message, spawn_detached};

/// How long a batch waits behind those of other groups.
const WAIT_MAX: Duration = Duration::from_millis(5);

type Job = Box<dyn FnOnce() + Send>;

/// The queue of a node. It holds at most one job per group, since a group applies one batch at a time. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct ApplyQueue(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    /// Counts the jobs that have started.
    started: u64,
    threads: usize,
}

impl ApplyQueue {
    /// Runs the work and returns its result. A panic in it becomes an error.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (sender, mut result) = oneshot::channel();
        // An error means that the group has stopped.
        let job = move || drop(sender.send(catch_unwind(AssertUnwindSafe(work))));
        let (ticket, has_thread) = {
            let mut state = self.lock();
            state.jobs.push_back(Box::new(job));
            (state.started + state.jobs.len() as u64, state.threads > 0)
        };
        let early = if has_thread {
            tokio::time::timeout(WAIT_MAX, &mut result).await.ok()
        } else {
            None
        };
        let received = match early {
            Some(received) => received,
            None => {
                self.add_thread(ticket);
                result.await
            }
        };
        received.map_err(io::Error::other)?.unwrap_or_else(|panic| {
            let message = panic_message(&*panic);
            Err(io::Error::other(format!(
                "blocking disk task panicked: {message}"
            )))
        })
    }

    /// Starts a thread, unless the job with this ticket has started.
    fn add_thread(&self, ticket: u64) {
        let mut state = self.lock();
        if state.started >= ticket {
            return;
        }
        state.threads += 1;
        drop(state);
        let queue = self.clone();
        spawn_detached(move || {
            while let Some(job) = queue.next_job() {
                job();
            }
        });
    }

    /// Takes the next job. If there is none, the calling thread no longer counts.
    fn next_job(&self) -> Option<Job> {
        let mut state = self.lock();
        let job = state.jobs.pop_front();
        match job {
            Some(_) => state.started += 1,
            None => state.threads -= 1,
        }
        job
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn slow_job_does_not_block_later_ones() {
        let queue = ApplyQueue::default();
        let (release, released) = std::sync::mpsc::channel::<u32>();
        let slow = queue.run(move || released.recv().map_err(io::Error::other));
        let later = queue.run(move || release.send(7).map_err(io::Error::other));
        assert_eq!(tokio::try_join!(slow, later).unwrap(), (7, ()));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn panic_fails_only_its_own_job() {
        let queue = ApplyQueue::default();
        let error = queue.run::<()>(|| panic!("a test's panic")).await.unwrap_err();
        assert!(error.to_string().contains("a test's panic"), "{error}");
        assert_eq!(queue.run(|| Ok(1)).await.unwrap(), 1);
    }
}
