//! Changes the cluster during the replayed year: a node is killed and restarted, one joins, one is removed. This runs in a
//! separate task, so that pushes and predictions are in flight when it happens.
//!
//! Invariant: one change at a time, in the order of the year; each is finished before the next begins.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use serde::Serialize;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::cluster::{self, DemoCluster};
use super::period::Period;
use super::progress::ProgressPrinter;

/// The number of nodes after the fourth has joined.
const NODES_MAX: usize = 4;

/// The kind of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum DemoEventKind {
    /// The leader of the busiest group was killed.
    Killed,
    /// The killed node was restarted.
    Restarted,
    /// A fourth node was started.
    Joined,
    /// The fourth node had caught up.
    CaughtUp,
    /// The first node began to move its replicas away.
    Leaving,
    /// The first node was removed.
    Removed,
    /// A new model version became champion.
    Retrained,
}

/// An event, at a time of the replayed year.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Event {
    /// Time within the replayed year, in microseconds since the epoch.
    pub(super) at_micros: i64,
    pub(super) what: DemoEventKind,
    pub(super) text: String,
}

/// All events so far.
#[derive(Debug, Default)]
pub(super) struct ChaosLog {
    pub(super) events: Vec<Event>,
    pub(super) join_catchup: Option<Duration>,
}

/// A handle to the task and the replay clock that drives it.
pub(super) struct Chaos {
    clock: watch::Sender<i64>,
    killed: watch::Receiver<Option<Instant>>,
    task: Option<JoinHandle<Result<(DemoCluster, ChaosLog)>>>,
    done: Option<(DemoCluster, ChaosLog)>,
}

impl Chaos {
    /// Starts the task, which owns the cluster until [`Chaos::join`]. The clock begins at `now`.
    pub(super) fn start(
        cluster: DemoCluster,
        root: PathBuf,
        now: i64,
        period: Period,
        printer: ProgressPrinter,
    ) -> Self {
        let (clock, time) = watch::channel(now);
        let (kill, killed) = watch::channel(None);
        let chaos = ChaosTask {
            cluster,
            time,
            kill,
            printer,
            log: ChaosLog::default(),
        };
        Self {
            clock,
            killed,
            task: Some(tokio::spawn(chaos.run(root, period))),
            done: None,
        }
    }

    /// Advances the clock. Returns the task's error if it has failed.
    pub(super) async fn advance_to(&mut self, at: i64) -> Result<()> {
        // After the last event the task has ended, and nothing receives the time.
        let _ = self.clock.send(at);
        match &self.task {
            Some(task) if task.is_finished() => self.finish().await,
            Some(_) | None => Ok(()),
        }
    }

    /// The time of the kill; returned only once.
    pub(super) fn take_kill_time(&mut self) -> Option<Instant> {
        match self.killed.has_changed() {
            Ok(true) => *self.killed.borrow_and_update(),
            Ok(false) | Err(_) => None,
        }
    }

    /// Waits for the task to finish, and returns the cluster and the events.
    pub(super) async fn join(mut self) -> Result<(DemoCluster, ChaosLog)> {
        self.finish().await?;
        self.done.take().ok_or_else(|| anyhow!("the cluster is gone"))
    }

    async fn finish(&mut self) -> Result<()> {
        if let Some(task) = self.task.take() {
            self.done = Some(task.await?.context("a cluster change failed")?);
        }
        Ok(())
    }
}

impl Drop for Chaos {
    /// Aborts the task, which owns the cluster, so that the node processes end if the demo fails.
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

/// The state of the task.
struct ChaosTask {
    cluster: DemoCluster,
    time: watch::Receiver<i64>,
    kill: watch::Sender<Option<Instant>>,
    printer: ProgressPrinter,
    log: ChaosLog,
}

impl ChaosTask {
    async fn run(mut self, root: PathBuf, period: Period) -> Result<(DemoCluster, ChaosLog)> {
        let [kill_at, restart_at, join_at, remove_at] = period.node_changes();
        self.wait_until(kill_at).await?;
        let (number, group, killed_at) = self.cluster.kill_busiest_leader().await?;
        let text = format!("node {number}, leader of busy group {group}, killed with SIGKILL");
        self.record_event(DemoEventKind::Killed, text);
        self.kill.send_replace(Some(killed_at));

        self.wait_until(restart_at).await?;
        self.cluster.restart(number).await?;
        self.record_event(DemoEventKind::Restarted, format!("node {number} restarted"));

        self.wait_until(join_at).await?;
        self.record_event(DemoEventKind::Joined, "a fourth node joins".to_owned());
        let started = Instant::now();
        self.cluster.join(&root).await?;
        cluster::wait_until_settled(&self.cluster.fleet, NODES_MAX).await?;
        let elapsed = started.elapsed();
        self.log.join_catchup = Some(elapsed);
        let text = format!("the fourth node was up to date after {:.0} ms", millis(elapsed));
        self.record_event(DemoEventKind::CaughtUp, text);

        self.wait_until(remove_at).await?;
        self.record_event(
            DemoEventKind::Leaving,
            "the first node starts decommissioning".to_owned(),
        );
        self.cluster.remove_first().await?;
        self.record_event(DemoEventKind::Removed, "the first node is removed".to_owned());
        Ok((self.cluster, self.log))
    }

    async fn wait_until(&mut self, due: i64) -> Result<()> {
        let reached = self.time.wait_for(|at| *at >= due).await;
        reached.map(|_| ()).context("the year ended early")
    }

    fn record_event(&mut self, what: DemoEventKind, text: String) {
        let at_micros = *self.time.borrow();
        self.printer
            .println(&format!("{}: {text}", super::timeline::day(at_micros)));
        self.log.events.push(Event {
            at_micros,
            what,
            text,
        });
    }
}

/// The duration in milliseconds.
pub(super) fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
