//! Starts the retests that follow runs of drift alerts and schedules, for the pipelines whose groups this node leads.
//!
//! Labels arrive in any group and at any event time, so they are counted by polling. A pipeline without an undecided candidate costs
//! nothing until its next run.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_auth::work;
use covey_proto::retry::RetryPolicy;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::record_watch::{RecordChange, RecordWatch};
use covey_state::jobs::pipeline::{Cause, Pipeline};
use covey_state::{ClusterFeature, Key};
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::retest;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after counting labels is at least this multiple of the time that it took.
const PAUSE_PER_COUNT: u32 = 20;
/// It is also at least this fraction of the time since the pipeline's last run, up to [`AGE_PAUSE_MAX`].
const AGE_DIVISOR: u32 = 100;
const AGE_PAUSE_MAX: Duration = Duration::from_secs(600);
const RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_secs(10));
const AUTHOR: &str = "retest";

/// When a pipeline is checked again, unless its definition changes first.
enum Next {
    At(Instant),
    Retry(Instant, Failure),
    /// When it has a new run.
    Run(RecordChange),
}

struct Poller {
    context: Context,
    watch: RecordWatch,
    /// The pipelines that are not due, with the definition that was checked.
    waiting: BTreeMap<String, (Pipeline, Next)>,
}

/// Runs as long as the node does.
pub fn run(context: Context) -> BoxFuture<'static, ()> {
    let task = context.periodic("pipeline retests", POLL_INTERVAL);
    let poller = Poller {
        watch: RecordWatch::new(context.groups.clone(), POLL_INTERVAL),
        waiting: BTreeMap::new(),
        context,
    };
    task.run(poller, |poller| Box::pin(poller.pass()))
}

impl Poller {
    /// Checks the pipelines that are due. Fails for as long as one is waiting for a retry.
    async fn pass(&mut self) -> Result<(), Failure> {
        let context = &self.context;
        let catalog = context.control.current();
        if catalog.version().lacks(ClusterFeature::RetrainingLoop) {
            return Ok(());
        }
        let is_led = |name: &str| context.groups.leads(context.groups.group_of_name(name));
        self.waiting.retain(|name, (checked, next)| {
            catalog.pipelines.get(name) == Some(checked) && is_led(name) && !next.is_due()
        });
        for (name, pipeline) in catalog.pipelines.iter() {
            if pipeline.predict.is_some()
                || pipeline.paused
                || self.waiting.contains_key(name)
                || !is_led(name)
            {
                continue;
            }
            let next = match check(context, &self.watch, pipeline).await {
                Ok(next) => next,
                Err(failure) => after_failure(name, failure),
            };
            self.waiting.insert(name.clone(), (pipeline.clone(), next));
        }
        for (_, next) in self.waiting.values() {
            if let Next::Retry(_, failure) = next {
                return Err(failure.restated("checking for retests"));
            }
        }
        Ok(())
    }
}

impl Next {
    fn is_due(&mut self) -> bool {
        match self {
            Self::At(time) | Self::Retry(time, _) => *time <= Instant::now(),
            Self::Run(change) => change.has_occurred(),
        }
    }
}

fn after_failure(pipeline: &str, failure: Failure) -> Next {
    let time = Instant::now() + RETRY.delay(0);
    // A rollout, another run or an owner without access postpones a retest, and each is reported elsewhere.
    if matches!(failure, Failure::Rejected(_) | Failure::Denied { .. }) {
        tracing::debug!(pipeline, error = chain(&failure), "retest postponed");
        return Next::At(time);
    }
    tracing::warn!(
        pipeline,
        error = chain(&failure),
        "cannot check for retests; retrying"
    );
    Next::Retry(time, failure)
}

/// Starts the retest of the newest candidate that has enough new labels.
async fn check(context: &Context, watch: &RecordWatch, pipeline: &Pipeline) -> Result<Next, Failure> {
    let name = &pipeline.name;
    let caller = Caller::internal(AUTHOR);
    let mut runs = super::runs(context, &caller, name).await?;
    if runs.iter().any(|run| !run.stage.is_final()) {
        return Ok(Next::At(Instant::now()));
    }
    let next_number = runs.iter().map(|run| run.number).max().unwrap_or(0) + 1;
    runs.retain(|run| run.is_automatic());
    let candidates = retest::undecided(context, &caller, pipeline, &runs).await?;
    if candidates.is_empty() {
        let key = Key::PipelineRun(name.clone(), next_number);
        return Ok(Next::Run(watch.changed(
            context.groups.group_of_name(name),
            key,
            None,
        )));
    }
    work::check_pipeline(context, &caller, pipeline).await?;
    let started = Instant::now();
    let now = context.clock.now();
    for candidate in candidates {
        if let Some(as_of) = candidate.due(context, &caller, pipeline, now).await? {
            let trigger = format!("retest of run {}", candidate.retest.of);
            let caller = Caller::internal(AUTHOR).on_behalf_of(AUTHOR, trigger.clone());
            super::start(
                context,
                &caller,
                name,
                as_of,
                trigger,
                Cause::Retest(candidate.retest),
            )
            .await?;
            return Ok(Next::At(Instant::now()));
        }
    }
    let last_run = runs.first().map_or(now, |run| run.updated_at);
    let age = Duration::from_micros(now.micros().abs_diff(last_run.micros()));
    let age_pause = (age / AGE_DIVISOR).min(AGE_PAUSE_MAX);
    Ok(Next::At(
        Instant::now() + age_pause.max(started.elapsed() * PAUSE_PER_COUNT),
    ))
}
