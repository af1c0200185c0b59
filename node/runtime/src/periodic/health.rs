//! The latest result of each background task of a node, for its log and for `covey doctor`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_proto::node::v1::FailingTask;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::{Failure, chain};

/// The time between two warnings about a task that keeps failing.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// How long a task counts as failing after a part of it has panicked. A restarted part may take a while to panic again.
const PANIC_MEMORY: Duration = Duration::from_secs(120);
/// The length at which a reported cause is cut. The log has all of it.
const CAUSE_CHARS_MAX: usize = 500;

/// The health of a node's tasks. Clones share it.
#[derive(Clone, Default)]
pub struct TaskHealth(Arc<Mutex<BTreeMap<&'static str, Task>>>);

#[derive(Default)]
struct Task {
    last_success: Option<Instant>,
    last_warning: Option<Instant>,
    last_panic: Option<Instant>,
    failing: Option<Failing>,
}

struct Failing {
    since: Instant,
    latest: Instant,
    cause: String,
    kind: &'static str,
}

impl TaskHealth {
    /// Records and logs the result of a pass. `Periodic` calls it; so does an actor that does background work for a message.
    pub fn record(&self, name: &'static str, result: Result<(), Failure>) {
        let now = Instant::now();
        let mut tasks = self.0.lock();
        let task = tasks.entry(name).or_default();
        let Err(failure) = result else {
            if task.last_panic.is_none_or(|at| now - at >= PANIC_MEMORY) {
                task.last_success = Some(now);
                task.failing = None;
            }
            return;
        };
        let cause = chain(&failure);
        let since = task.failing.as_ref().map_or(now, |failing| failing.since);
        // Every election causes some transient failures.
        let is_expected = failure.is_transient() && now - since < WARNING_INTERVAL;
        let has_warned = task.last_warning.is_some_and(|at| now - at < WARNING_INTERVAL);
        task.failing = Some(Failing {
            since,
            latest: now,
            cause: cause.chars().take(CAUSE_CHARS_MAX).collect(),
            kind: failure.code().1,
        });
        if is_expected || has_warned {
            tracing::debug!(task = name, error = cause, "background task failed; retrying");
        } else {
            task.last_warning = Some(now);
            tracing::warn!(task = name, error = cause, "background task failed; retrying");
        }
    }

    /// Records the panic of a part that the task restarts, such as one source's reader. The next passes do not clear it.
    pub fn record_panic(&self, name: &'static str, failure: Failure) {
        self.0.lock().entry(name).or_default().last_panic = Some(Instant::now());
        self.record(name, Err(failure));
    }

    /// The tasks whose last pass failed, for this node's report.
    pub fn failing(&self) -> Vec<FailingTask> {
        let mut report = Vec::new();
        for (name, task) in self.0.lock().iter() {
            if let Some(failing) = &task.failing {
                report.push(FailingTask {
                    name: (*name).to_owned(),
                    failing_seconds: failing.since.elapsed().as_secs(),
                    last_success_seconds: task.last_success.map(|at| at.elapsed().as_secs()),
                    repeated_seconds: Some((failing.latest - failing.since).as_secs()),
                    cause: failing.cause.clone(),
                    cause_kind: failing.kind.to_owned(),
                });
            }
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_failed_retry_counts_as_repeated() {
        let health = TaskHealth::default();
        health.record("scrub", Err(Failure::unavailable("a peer")));
        advance(Duration::from_secs(900)).await;
        assert_eq!(health.failing()[0].failing_seconds, 900);
        assert_eq!(health.failing()[0].repeated_seconds, Some(0));
        health.record("scrub", Err(Failure::unavailable("a peer")));
        assert_eq!(health.failing()[0].repeated_seconds, Some(900));
    }

    #[tokio::test(start_paused = true)]
    async fn panic_of_a_part_outlasts_the_next_passes() {
        let health = TaskHealth::default();
        health.record_panic("sources", Failure::internal("reading a source", "it panicked"));
        health.record("sources", Ok(()));
        assert_eq!(health.failing().len(), 1);
        advance(PANIC_MEMORY).await;
        health.record("sources", Ok(()));
        assert_eq!(health.failing(), []);
    }
}
