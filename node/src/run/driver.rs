//! Keeps the I/O and timer driver polled while a runtime thread is busy.
//!
//! In tokio, one thread at a time polls sockets and timers. When an event arrives, that thread may handle it directly, and wakes
//! no other thread if there is no other work. If it then blocks on a slow model or a hung disk, the node sees no requests,
//! heartbeats or deadlines. So a thread outside the runtime spawns an empty task at short intervals. The worker that runs it
//! finds no other work and takes over polling.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use tokio::runtime::Handle;

/// The longest time that the driver goes unpolled while a thread is idle.
const INTERVAL: Duration = Duration::from_millis(10);

/// Keeps the driver polled until dropped.
pub(super) struct DriverGuard {
    _until_dropped: mpsc::Sender<()>,
}

/// Starts the thread that periodically wakes the current runtime.
pub(super) fn spawn_waker() -> io::Result<DriverGuard> {
    let runtime = Handle::current();
    let (sender, dropped) = mpsc::channel();
    thread::Builder::new()
        .name("covey-driver".to_owned())
        .spawn(move || {
            while dropped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                runtime.spawn(async {});
            }
        })?;
    Ok(DriverGuard {
        _until_dropped: sender,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tokio::runtime::Builder;
    use tokio::time::{interval, timeout};

    use super::*;

    #[test]
    fn timer_fires_while_a_thread_is_busy() {
        let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let outcome = runtime.unwrap().block_on(async {
            let _guard = spawn_waker().unwrap();
            let (end, ended) = mpsc::channel();
            let waits = tokio::spawn(async move {
                // After a timer fires, this task runs on the thread that polled the driver.
                let mut timer = interval(Duration::from_millis(1));
                timer.tick().await;
                timer.tick().await;
                // That thread runs the next task as soon as this one yields.
                let started = Instant::now();
                let busy = tokio::spawn(async move { ended.recv_timeout(Duration::from_secs(20)) });
                let late = timeout(Duration::from_millis(50), busy).await;
                (late.is_err(), started.elapsed())
            });
            let waited = waits.await.unwrap();
            end.send(()).unwrap();
            waited
        });
        assert!(
            outcome.0,
            "the timer fires before the busy thread finishes: {outcome:?}"
        );
    }
}
