//! Restarts an external model's process with exponential backoff when it exits or hangs, and at once on request.
//!
//! Invariant: the process is stopped when the watchdog is dropped.

use std::sync::Arc;
use std::time::Duration;

use covey_proto::retry::RetryPolicy;
use covey_runtime::error::{Failure, chain};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::transport::Channel;

use super::process::{ModelProcess, Plan};

/// The delays before restarts.
pub(super) const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_millis(500), Duration::from_secs(60));
/// The uptime after which the backoff resets.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(120);

/// How long a failure is reported after it has happened.
const REPORTED_FOR: Duration = Duration::from_secs(600);

/// The state of a model's processes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Health {
    /// The number of processes that are ready.
    pub ready: usize,
    /// Why each of the others is not.
    pub down: Vec<String>,
    /// Why a process was replaced recently, if one was.
    pub replaced: Option<String>,
}

/// The failures of a process.
#[derive(Debug, Default)]
struct Failures {
    /// Their number since it was last read.
    unread: u64,
    last: Option<(Instant, String)>,
}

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
    failures: Arc<Mutex<Failures>>,
    /// Takes the reason for replacing the process.
    replace: mpsc::Sender<String>,
    _stop: DropGuard,
}

impl ProcessWatchdog {
    /// Starts the plan's process with this number, and keeps it running if that has worked.
    pub(super) async fn start(plan: Arc<Plan>, number: usize) -> Result<Self, Failure> {
        let running = ModelProcess::start(&plan, number).await?;
        let (sender, state) = watch::channel(State::Ready(running.channel.clone()));
        let (replace, replacements) = mpsc::channel(1);
        let stop = CancellationToken::new();
        let failures = Arc::default();
        let supervisor = Supervisor {
            plan,
            number,
            state: sender,
            failures: Arc::clone(&failures),
            replacements,
        };
        tokio::spawn(supervisor.run(running, stop.clone()));
        Ok(Self {
            state,
            failures,
            replace,
            _stop: stop.drop_guard(),
        })
    }

    /// Adds the state of the process to that of its model.
    pub(super) fn report(&self, health: &mut Health) {
        match self.state() {
            State::Ready(_) => health.ready += 1,
            State::Down(reason) => health.down.push(reason),
        }
        if let Some((at, reason)) = &self.failures.lock().last
            && at.elapsed() < REPORTED_FOR
        {
            health.replaced = Some(reason.clone());
        }
    }

    /// Ends the process and starts another. Returns when it is no longer ready, or at the deadline.
    pub(super) async fn replace(&self, reason: String, deadline: Instant) {
        // An error means that it is being replaced already.
        let _ = self.replace.try_send(reason);
        self.exit_reason(deadline).await;
    }

    /// The current state of the process.
    pub(super) fn state(&self) -> State {
        self.state.borrow().clone()
    }

    /// The number of failures since the last call.
    pub(super) fn take_failures(&self) -> u64 {
        std::mem::take(&mut self.failures.lock().unread)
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

/// The task that owns a process.
struct Supervisor {
    plan: Arc<Plan>,
    number: usize,
    state: watch::Sender<State>,
    failures: Arc<Mutex<Failures>>,
    replacements: mpsc::Receiver<String>,
}

impl Supervisor {
    async fn run(mut self, mut running: ModelProcess, stop: CancellationToken) {
        let mut retries = 0;
        loop {
            let started = Instant::now();
            let (reason, has_failed) = tokio::select! {
                reason = running.wait_for_failure(&self.plan) => (reason, true),
                Some(reason) = self.replacements.recv() => (reason, false),
                () = stop.cancelled() => break,
            };
            tracing::error!(
                model = self.plan.name,
                reason,
                "external model failed; restarting"
            );
            self.record(reason);
            // An unresponsive process is still running.
            running.stop().await;
            // A process that is replaced has served requests, so it is not in a crash loop.
            if !has_failed || started.elapsed() >= BACKOFF_RESET_AFTER {
                retries = 0;
            }
            running = tokio::select! {
                running = self.restart(&mut retries) => running,
                () = stop.cancelled() => return,
            };
            // These concern the previous process.
            while self.replacements.try_recv().is_ok() {}
            self.state.send_replace(State::Ready(running.channel.clone()));
        }
        running.stop().await;
    }

    fn record(&self, reason: String) {
        let mut failures = self.failures.lock();
        failures.unread += 1;
        failures.last = Some((Instant::now(), reason.clone()));
        self.state.send_replace(State::Down(reason));
    }

    /// Tries to start the process until it runs.
    async fn restart(&self, retries: &mut u32) -> ModelProcess {
        loop {
            // sleep: backs off from a crash loop.
            sleep(RETRY.delay(*retries)).await;
            *retries += 1;
            match ModelProcess::start(&self.plan, self.number).await {
                Ok(running) => return running,
                Err(failure) => {
                    let reason = chain(&failure);
                    tracing::warn!(reason, "failed to start an external model");
                    self.state.send_replace(State::Down(reason));
                }
            }
        }
    }
}
