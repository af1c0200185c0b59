//! The schedule and the health of a node's background tasks.
//!
//! A task is a loop of *passes*. It waits for [`Periodic::tick`], does its work, and calls [`Periodic::fail`] if a part of that failed.
//! For example, the schema installer runs a pass after each catalog change and at least once per period. If a group keeps rejecting a
//! schema, `covey doctor` names the task and its last successful pass.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_proto::node::v1::FailingTask;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::context::Context;
use crate::control::{ControlState, ControlWatch};

/// The tasks of a node whose last pass failed. Clones share them.
#[derive(Clone, Default)]
pub struct TaskHealth(Arc<Mutex<BTreeMap<&'static str, Failing>>>);

struct Failing {
    since: Instant,
    last_success: Option<Instant>,
}

/// The schedule of one task. Passes never overlap, and missed ones are not made up for.
pub struct Periodic {
    name: &'static str,
    period: Duration,
    health: TaskHealth,
    changes: Option<watch::Receiver<Arc<ControlState>>>,
    is_delayed: bool,
    due: Instant,
    /// Whether the current pass has succeeded so far; `None` between passes.
    pass: Option<bool>,
    last_success: Option<Instant>,
}

impl Context {
    /// A task whose passes begin at once, and then every `period`.
    pub fn periodic(&self, name: &'static str, period: Duration) -> Periodic {
        self.tasks.periodic(name, period)
    }
}

impl TaskHealth {
    fn periodic(&self, name: &'static str, period: Duration) -> Periodic {
        Periodic {
            name,
            period,
            health: self.clone(),
            changes: None,
            is_delayed: false,
            due: Instant::now(),
            pass: None,
            last_success: None,
        }
    }

    /// The failing tasks, for this node's report.
    pub fn failing(&self) -> Vec<FailingTask> {
        let tasks = self.lock();
        let describe = |(name, task): (&&str, &Failing)| FailingTask {
            name: (*name).to_owned(),
            failing_seconds: task.since.elapsed().as_secs(),
            last_success_seconds: task.last_success.map(|at| at.elapsed().as_secs()),
        };
        tasks.iter().map(describe).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<&'static str, Failing>> {
        self.0.lock()
    }
}

impl Periodic {
    /// Also begins a pass when the catalog changes.
    #[must_use]
    pub fn on_change(self, control: &ControlWatch) -> Self {
        Self {
            changes: Some(control.changes()),
            ..self
        }
    }

    /// Waits a whole period before each pass, including the first.
    #[must_use]
    pub fn delayed(self) -> Self {
        Self {
            is_delayed: true,
            due: self.due + self.period,
            ..self
        }
    }

    /// Marks the current pass as failed. The task logs the reason, which may name objects that a reader of the report may not see.
    pub const fn fail(&mut self) {
        self.pass = Some(false);
    }

    /// Schedules the next pass after `pause`.
    pub fn postpone(&mut self, pause: Duration) {
        self.due = Instant::now() + pause;
    }

    /// Ends the current pass, and waits until the next one is due. It can be cancelled and called again.
    pub async fn tick(&mut self) {
        if let Some(has_succeeded) = self.pass.take() {
            self.end_pass(has_succeeded);
        }
        let changed = async {
            match &mut self.changes {
                Some(changes) => changes.changed().await.is_ok(),
                None => false,
            }
        };
        tokio::select! {
            // sleep: this is the task's schedule.
            () = sleep_until(self.due) => {}
            true = changed => {}
        }
        self.postpone(self.period);
        self.pass = Some(true);
    }

    fn end_pass(&mut self, has_succeeded: bool) {
        if self.is_delayed {
            self.postpone(self.period);
        }
        let since = Instant::now();
        let last_success = self.last_success;
        if has_succeeded {
            self.last_success = Some(since);
            self.health.lock().remove(self.name);
        } else {
            self.health
                .lock()
                .entry(self.name)
                .or_insert(Failing { since, last_success });
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn task_is_reported_from_its_first_failure_until_it_succeeds() {
        let health = TaskHealth::default();
        let mut task = health.periodic("retention", MINUTE);
        task.tick().await;
        for _ in 0..3 {
            task.tick().await;
            task.fail();
        }
        task.tick().await;
        let [failing] = &health.failing()[..] else {
            panic!("one task fails")
        };
        assert_eq!(
            (failing.failing_seconds, failing.last_success_seconds),
            (180, Some(240))
        );
        task.tick().await;
        assert_eq!(health.failing(), []);
    }

    #[tokio::test(start_paused = true)]
    async fn catalog_change_begins_a_pass_before_the_period_ends() {
        let (catalog, control) = ControlWatch::channel();
        let mut task = TaskHealth::default()
            .periodic("installer", MINUTE)
            .delayed()
            .on_change(&control);
        assert!(task.tick().now_or_never().is_none());
        catalog.send_replace(Arc::default());
        assert!(task.tick().now_or_never().is_some());
        drop(catalog);
        let began = Instant::now();
        task.tick().await;
        assert_eq!(began.elapsed().as_secs(), 60);
    }
}
