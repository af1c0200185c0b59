//! Restarts an external model's process with exponential backoff when it exits or hangs.
//!
//! Invariant: the process is stopped when the watchdog is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use covey_runtime::error::{Failure, chain};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::transport::Channel;

use super::process::{ModelProcess, Plan};

/// The initial and maximum restart backoff.
const BACKOFF_MIN: Duration = Duration::from_millis(500);
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The uptime after which the backoff resets.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(120);

/// Whether the process can serve requests.
#[derive(Debug, Clone)]
pub(super) enum State {
    /// It is ready on this channel.
    Ready(Channel),
    /// It has ended, or could not be started, for this reason.
    Down(String),
}

/// Supervises a process.
#[derive(Debug)]
pub(super) struct ProcessWatchdog {
    state: watch::Receiver<State>,
    /// The number of failures since the counter was last read.
    failures: Arc<AtomicU64>,
    _stop: DropGuard,
}

impl ProcessWatchdog {
    /// Starts the process, and keeps it running if that has worked.
    pub(super) async fn start(plan: Arc<Plan>) -> Result<Self, Failure> {
        let running = ModelProcess::start(&plan).await?;
        let (sender, state) = watch::channel(State::Ready(running.channel.clone()));
        let (stop, failures) = (CancellationToken::new(), Arc::default());
        let counter = Arc::clone(&failures);
        tokio::spawn(supervise(plan, running, (sender, counter), stop.clone()));
        Ok(Self {
            state,
            failures,
            _stop: stop.drop_guard(),
        })
    }

    /// The current state of the process.
    pub(super) fn state(&self) -> State {
        self.state.borrow().clone()
    }

    /// The number of failures since the last call.
    pub(super) fn take_failures(&self) -> u64 {
        self.failures.swap(0, Ordering::Relaxed)
    }

    /// Waits until the process is ready or the deadline passes.
    pub(super) async fn ready(&self, deadline: Instant) {
        let mut state = self.state.clone();
        let ready = state.wait_for(|state| matches!(state, State::Ready(_)));
        // The next request reports why it is not ready.
        let _ = timeout_at(deadline, ready).await;
    }

    /// The reason for the process's exit, if it exits before the deadline.
    pub(super) async fn exit_reason(&self, deadline: Instant) -> Option<String> {
        let mut state = self.state.clone();
        let down = state.wait_for(|state| matches!(state, State::Down(_)));
        match &*timeout_at(deadline, down).await.ok()?.ok()? {
            State::Down(reason) => Some(reason.clone()),
            State::Ready(_) => None,
        }
    }
}

async fn supervise(
    plan: Arc<Plan>,
    running: ModelProcess,
    (sender, failures): (watch::Sender<State>, Arc<AtomicU64>),
    stop: CancellationToken,
) {
    let (mut running, mut backoff) = (running, BACKOFF_MIN);
    loop {
        let started = Instant::now();
        let reason = tokio::select! {
            reason = running.wait_for_failure(&plan) => reason,
            () = stop.cancelled() => break,
        };
        tracing::error!(model = plan.name, reason, "external model failed; restarting");
        sender.send_replace(State::Down(reason));
        failures.fetch_add(1, Ordering::Relaxed);
        // An unresponsive process is still running.
        running.stop().await;
        if started.elapsed() >= BACKOFF_RESET_AFTER {
            backoff = BACKOFF_MIN;
        }
        running = tokio::select! {
            running = restart(&plan, &mut backoff, &sender) => running,
            () = stop.cancelled() => return,
        };
        sender.send_replace(State::Ready(running.channel.clone()));
    }
    running.stop().await;
}

/// Tries to start the process until it runs.
async fn restart(plan: &Plan, backoff: &mut Duration, sender: &watch::Sender<State>) -> ModelProcess {
    loop {
        // sleep: backs off from a crash loop.
        sleep(*backoff).await;
        *backoff = BACKOFF_MAX.min(*backoff * 2);
        match ModelProcess::start(plan).await {
            Ok(running) => return running,
            Err(failure) => {
                let reason = chain(&failure);
                tracing::warn!(reason, "failed to start an external model");
                sender.send_replace(State::Down(reason));
            }
        }
    }
}
