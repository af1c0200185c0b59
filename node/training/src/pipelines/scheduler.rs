//! Starts the scheduled runs of the pipelines whose groups this node leads.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::schedule;
use covey_state::Timestamp;
use covey_state::jobs::pipeline::Pipeline;
use futures::future::BoxFuture;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often the owner of a pipeline that is due is checked again after a denial.
const DENIED_INTERVAL: Duration = Duration::from_secs(2);

struct Scheduler {
    context: Context,
    /// The scheduled time that was last handled, by pipeline.
    last_handled: BTreeMap<String, Timestamp>,
    /// When each recently denied pipeline was checked.
    denied_at: BTreeMap<String, Instant>,
}

/// Runs as long as the node does.
pub fn run(context: Context) -> BoxFuture<'static, ()> {
    let task = context.periodic("pipeline schedules", POLL_INTERVAL);
    let scheduler = Scheduler {
        context,
        last_handled: BTreeMap::new(),
        denied_at: BTreeMap::new(),
    };
    task.run(scheduler, |scheduler| Box::pin(scheduler.pass()))
}

impl Scheduler {
    async fn pass(&mut self) -> Result<(), Failure> {
        self.denied_at.retain(|_, at| at.elapsed() < DENIED_INTERVAL);
        let catalog = self.context.control.current();
        let mut result = Ok(());
        for pipeline in catalog.pipelines.values() {
            let started = self.start_if_due(pipeline).await;
            result = result.and(started);
        }
        result
    }

    /// Starts a pipeline that is due, if this node leads its group.
    async fn start_if_due(&mut self, pipeline: &Pipeline) -> Result<(), Failure> {
        let name = &pipeline.name;
        let groups = &self.context.groups;
        let Some(schedule) = pipeline.schedule.as_ref() else {
            return Ok(());
        };
        if pipeline.paused || !groups.leads(groups.group_of_name(name)) || self.denied_at.contains_key(name) {
            return Ok(());
        }
        let due = schedule::last_due(schedule, self.context.clock.now());
        let Some(due) = due.filter(|due| self.last_handled.get(name) != Some(due)) else {
            return Ok(());
        };
        match super::start_scheduled(&self.context, pipeline, schedule, due).await {
            Ok(true) => {
                self.last_handled.insert(name.clone(), due);
            }
            Ok(false) => {}
            Err(Failure::Denied { .. }) => {
                self.denied_at.insert(name.clone(), Instant::now());
            }
            Err(error) => {
                tracing::warn!(
                    pipeline = name,
                    error = chain(&error),
                    "cannot start the scheduled run; retrying"
                );
                return Err(error);
            }
        }
        Ok(())
    }
}
