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
/// The length at which a reported cause is cut. The log has all of it.
const CAUSE_CHARS_MAX: usize = 500;

/// The health of a node's tasks. Clones share it.
#[derive(Clone, Default)]
pub struct TaskHealth(Arc<Mutex<BTreeMap<&'static str, Task>>>);

#[derive(Default)]
struct Task {
    last_success: Option<Instant>,
    last_warning: Option<Instant>,
    failing: Option<Failing>,
}

struct Failing {
    since: Instant,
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
            task.last_success = Some(now);
            task.failing = None;
            return;
        };
        let cause = chain(&failure);
        let since = task.failing.as_ref().map_or(now, |failing| failing.since);
        // Every election causes some transient failures.
        let is_expected = failure.is_transient() && now - since < WARNING_INTERVAL;
        let has_warned = task.last_warning.is_some_and(|at| now - at < WARNING_INTERVAL);
        task.failing = Some(Failing {
            since,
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

    /// The tasks whose last pass failed, for this node's report.
    pub fn failing(&self) -> Vec<FailingTask> {
        let mut report = Vec::new();
        for (name, task) in self.0.lock().iter() {
            if let Some(failing) = &task.failing {
                report.push(FailingTask {
                    name: (*name).to_owned(),
                    failing_seconds: failing.since.elapsed().as_secs(),
                    last_success_seconds: task.last_success.map(|at| at.elapsed().as_secs()),
                    cause: failing.cause.clone(),
                    cause_kind: failing.kind.to_owned(),
                });
            }
        }
        report
    }
}
