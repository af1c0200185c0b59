//! Keeps the process of an external model running: starts it again when it has ended or does not answer, after growing pauses.
//!
//! Invariant: the process ends when the keeper is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use covey_runtime::error::{Failure, chain};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::transport::Channel;

use super::process::{Plan, Running};

/// The pause before the first attempt to start a process again, and the longest one.
const PAUSE: Duration = Duration::from_millis(500);
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(60);
/// A process that has run for so long has no pause to answer for.
const STEADY: Duration = Duration::from_secs(120);

/// Whether the process can be asked.
#[derive(Debug, Clone)]
pub(super) enum State {
    /// It can, this way.
    Ready(Channel),
    /// It has ended, or could not be started, for this reason.
    Down(String),
}

/// The keeper of a process.
#[derive(Debug)]
pub(super) struct Keeper {
    state: watch::Receiver<State>,
    /// How often the process has failed since this was last asked.
    failures: Arc<AtomicU64>,
    _stop: DropGuard,
}

impl Keeper {
    /// Starts the process, and keeps it running if that has worked.
    pub(super) async fn start(plan: Arc<Plan>) -> Result<Self, Failure> {
        let running = Running::start(&plan).await?;
        let (tell, state) = watch::channel(State::Ready(running.channel.clone()));
        let (stop, failures) = (CancellationToken::new(), Arc::default());
        let counted = Arc::clone(&failures);
        tokio::spawn(keep(plan, running, (tell, counted), stop.clone()));
        Ok(Self {
            state,
            failures,
            _stop: stop.drop_guard(),
        })
    }

    /// Whether the process can be asked now.
    pub(super) fn state(&self) -> State {
        self.state.borrow().clone()
    }

    /// How often the process has failed since the last call of this.
    pub(super) fn take_failures(&self) -> u64 {
        self.failures.swap(0, Ordering::Relaxed)
    }

    /// Waits until the process can be asked, at most until this time.
    pub(super) async fn ready(&self, until: Instant) {
        let mut state = self.state.clone();
        let ready = state.wait_for(|state| matches!(state, State::Ready(_)));
        // Whoever asks next is told why it is not.
        let _ = timeout_at(until, ready).await;
    }

    /// Why the process has ended, if it does so until this time.
    pub(super) async fn end(&self, until: Instant) -> Option<String> {
        let mut state = self.state.clone();
        let down = state.wait_for(|state| matches!(state, State::Down(_)));
        match &*timeout_at(until, down).await.ok()?.ok()? {
            State::Down(reason) => Some(reason.clone()),
            State::Ready(_) => None,
        }
    }
}

async fn keep(
    plan: Arc<Plan>,
    running: Running,
    (tell, failures): (watch::Sender<State>, Arc<AtomicU64>),
    stop: CancellationToken,
) {
    let (mut running, mut pause) = (running, PAUSE);
    loop {
        let begun = Instant::now();
        let reason = tokio::select! {
            reason = running.failed(&plan) => reason,
            () = stop.cancelled() => break,
        };
        tracing::error!(
            model = plan.name,
            reason,
            "an external model has failed; it is started again"
        );
        tell.send_replace(State::Down(reason));
        failures.fetch_add(1, Ordering::Relaxed);
        // One that only does not answer still runs.
        running.stop().await;
        if begun.elapsed() >= STEADY {
            pause = PAUSE;
        }
        running = tokio::select! {
            running = again(&plan, &mut pause, &tell) => running,
            () = stop.cancelled() => return,
        };
        tell.send_replace(State::Ready(running.channel.clone()));
    }
    running.stop().await;
}

/// Tries to start the process until it runs.
async fn again(plan: &Plan, pause: &mut Duration, tell: &watch::Sender<State>) -> Running {
    loop {
        // sleep: a process that ends at once must not take the node's time.
        sleep(*pause).await;
        *pause = PAUSE_MAX.min(*pause * 2);
        match Running::start(plan).await {
            Ok(running) => return running,
            Err(failure) => {
                let reason = chain(&failure);
                tracing::warn!(reason, "an external model cannot be started");
                tell.send_replace(State::Down(reason));
            }
        }
    }
}
