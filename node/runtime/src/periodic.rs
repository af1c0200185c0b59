//! The schedule of a node's background tasks.
//!
//! A task is a function that makes one *pass* over its work and returns a `Result`. [`Periodic::run`] calls it when it is due, and
//! records each result in [`TaskHealth`]. For example, the schema installer runs a pass after each catalog change and at least once
//! per period. If a group keeps rejecting a schema, `covey doctor` names the task, the node and the cause.

mod health;

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, SelectAll};
use futures::{FutureExt as _, Stream, StreamExt as _};
use tokio::time::{Instant, sleep_until};

pub use health::TaskHealth;

use crate::context::Context;
use crate::control::ControlWatch;
use crate::error::Failure;

/// One pass of a task, which borrows the task's state. A pass that continues after a part has failed returns its first failure.
pub type Pass<'a> = BoxFuture<'a, Result<(), Failure>>;

/// A task that has not started yet. Passes never overlap, and missed ones are not made up for.
#[must_use]
pub struct Periodic {
    name: &'static str,
    period: Duration,
    health: TaskHealth,
    wakeups: SelectAll<BoxStream<'static, ()>>,
    is_delayed: bool,
}

/// Lets a pass choose the time of the next one.
#[derive(Default)]
pub struct NextPass(Option<Instant>);

impl NextPass {
    /// Begins the next pass `pause` from now, or at an earlier wakeup.
    pub fn after(&mut self, pause: Duration) {
        self.0 = Some(Instant::now() + pause);
    }
}

impl Context {
    /// A task whose passes begin at once, and then every `period`.
    pub fn periodic(&self, name: &'static str, period: Duration) -> Periodic {
        self.tasks.periodic(name, period)
    }
}

impl TaskHealth {
    /// Like [`Context::periodic`], for a task that starts before the context exists.
    pub fn periodic(&self, name: &'static str, period: Duration) -> Periodic {
        Periodic {
            name,
            period,
            health: self.clone(),
            wakeups: SelectAll::new(),
            is_delayed: false,
        }
    }
}

impl Periodic {
    /// Also begins a pass when the catalog changes.
    pub fn on_change(self, control: &ControlWatch) -> Self {
        let changes = stream::unfold(control.changes(), |mut changes| async move {
            changes.changed().await.ok()?;
            Some(((), changes))
        });
        self.on_wakeup(changes)
    }

    /// Also begins a pass for each item of `wakeups`.
    pub fn on_wakeup(mut self, wakeups: impl Stream<Item = ()> + Send + 'static) -> Self {
        self.wakeups.push(wakeups.boxed());
        self
    }

    /// Waits a whole period before each pass, including the first.
    pub const fn delayed(mut self) -> Self {
        self.is_delayed = true;
        self
    }

    /// Runs `pass` on `state` until the future is dropped.
    ///
    /// The state is an argument because the compiler cannot prove that the future of an async closure is `Send`.
    pub fn run<'s, S, F>(self, state: S, mut pass: F) -> BoxFuture<'s, ()>
    where
        S: Send + 's,
        F: for<'a> FnMut(&'a mut S) -> Pass<'a> + Send + 's,
    {
        self.run_paced(state, move |state, _| pass(state))
    }

    /// Like [`Self::run`], for a task whose passes may choose the time of the next one.
    pub fn run_paced<'s, S, F>(mut self, mut state: S, mut pass: F) -> BoxFuture<'s, ()>
    where
        S: Send + 's,
        F: for<'a> FnMut(&'a mut S, &'a mut NextPass) -> Pass<'a> + Send + 's,
    {
        Box::pin(async move {
            let mut due = Instant::now();
            if self.is_delayed {
                due += self.period;
            }
            loop {
                self.wait_until(due).await;
                let began = Instant::now();
                let mut next = NextPass::default();
                self.observe(pass(&mut state, &mut next)).await;
                due = next.0.unwrap_or_else(|| self.next_due(began));
            }
        })
    }

    fn next_due(&self, began: Instant) -> Instant {
        if self.is_delayed { Instant::now() + self.period } else { began + self.period }
    }

    async fn wait_until(&mut self, due: Instant) {
        tokio::select! {
            // sleep: this is the task's schedule.
            () = sleep_until(due) => {}
            Some(()) = self.wakeups.next() => {}
        }
    }

    /// Records the result of a pass. A panic counts as a failure, and then reaches the supervisor, which restarts the task.
    async fn observe(&mut self, pass: Pass<'_>) {
        match AssertUnwindSafe(pass).catch_unwind().await {
            Ok(result) => self.health.record(self.name, result),
            Err(panic) => {
                let failure = Failure::internal("running a pass", "it panicked");
                self.health.record(self.name, Err(failure));
                resume_unwind(panic);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::future::ready;
    use tokio::sync::mpsc;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// Runs a task whose passes fail if `fails` accepts their number. The channel receives the start of each pass, in seconds.
    fn spawn(task: Periodic, fails: fn(u32) -> bool) -> mpsc::UnboundedReceiver<u64> {
        let (sender, passes) = mpsc::unbounded_channel();
        let started = Instant::now();
        tokio::spawn(task.run(0, move |number| {
            sender.send(started.elapsed().as_secs()).unwrap();
            *number += 1;
            let result = if fails(*number) { Err(Failure::unavailable("group 3")) } else { Ok(()) };
            Box::pin(ready(result))
        }));
        passes
    }

    #[tokio::test(start_paused = true)]
    async fn task_is_reported_from_its_first_failure_until_it_succeeds() {
        let health = TaskHealth::default();
        let mut passes = spawn(health.periodic("retention", MINUTE), |number| {
            (2..=5).contains(&number)
        });
        for second in [0, 60, 120, 180, 240] {
            assert_eq!(passes.recv().await, Some(second));
        }
        let [failing] = &health.failing()[..] else {
            panic!("one task fails")
        };
        assert_eq!(failing.failing_seconds, 180);
        assert_eq!(failing.last_success_seconds, Some(240));
        assert!(failing.cause.contains("group 3"), "{failing:?}");
        passes.recv().await;
        assert_eq!(health.failing(), []);
    }

    #[tokio::test(start_paused = true)]
    async fn catalog_change_begins_a_pass_before_the_period_ends() {
        let (catalog, control) = ControlWatch::channel();
        let task = TaskHealth::default().periodic("installer", MINUTE);
        let mut passes = spawn(task.delayed().on_change(&control), |_| false);
        assert_eq!(passes.recv().await, Some(60));
        catalog.send_replace(Arc::default());
        assert_eq!(passes.recv().await, Some(60));
        drop(catalog);
        assert_eq!(passes.recv().await, Some(120));
    }

    #[tokio::test(start_paused = true)]
    async fn pass_chooses_the_time_of_the_next_one() {
        let (sender, mut passes) = mpsc::unbounded_channel();
        let task = TaskHealth::default().periodic("keys", MINUTE).delayed();
        tokio::spawn(task.run_paced(Instant::now(), move |started, next| {
            sender.send(started.elapsed().as_secs()).unwrap();
            next.after(5 * MINUTE);
            Box::pin(ready(Ok(())))
        }));
        assert_eq!(passes.recv().await, Some(60));
        assert_eq!(passes.recv().await, Some(360));
    }

    #[tokio::test]
    async fn panic_is_reported_and_reaches_the_supervisor() {
        let health = TaskHealth::default();
        let task = health.periodic("audit", MINUTE);
        let ended = tokio::spawn(task.run((), |()| Box::pin(async { panic!("a bug") }))).await;
        assert!(ended.unwrap_err().is_panic());
        assert!(health.failing()[0].cause.contains("panicked"));
    }
}
