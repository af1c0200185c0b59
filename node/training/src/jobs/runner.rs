//! The job runner: on each node, it runs the unfinished jobs and pipeline runs of the groups that the node leads.
//!
//! It finds them in each group's indexes of open work, claims each job, and passes the [`Claim`] to the executor of the job's kind.
//! An executor stores progress through its claim, and stops when that is revoked. For example, after a leader fails during a training,
//! the new leader's runner claims the job with the next epoch, and the training continues from its last checkpoint. Any node can run a
//! custom job, so those are claimed by idle nodes instead ([`crate::custom_jobs`]).
//!
//! Invariant: a node runs at most one attempt of each job or run. Work that is still open after an attempt is resumed with backoff.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_auth::Authorizer;
use covey_cluster::Consistency;
use covey_proto::retry::RetryPolicy;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::group_client::{LedGroups, same_kind};
use covey_state::jobs::job::JobKind;
use covey_state::{GroupId, Key, Record};
use futures::future::BoxFuture;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

use crate::Claim;
use crate::jobs::coordinator;
use crate::pipelines::{PredictStep, RunExecutor};

/// How often the groups are checked for open work, if no submitter wakes the runner.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The delays before interrupted work is resumed on the same node.
const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_millis(100), Duration::from_secs(5));
/// An attempt that began this long ago no longer counts for the backoff.
const RETRY_RESET_AFTER: Duration = Duration::from_secs(60);

/// Works on a claimed job until it ends or the claim is revoked.
pub(crate) type Executor = fn(Claim) -> BoxFuture<'static, ()>;

/// The runner of a node. Batch predictions depend on this crate, so the node supplies their executors.
#[derive(Clone)]
pub struct JobRunner {
    pub context: Context,
    pub authorizer: Authorizer,
    /// The executor of batch predictions and dataset builds.
    pub partitioned: Executor,
    pub predict: PredictStep,
}

/// The latest attempt of a job or a run.
struct Attempt {
    task: AbortHandle,
    began: Instant,
    number: u32,
}

impl JobRunner {
    /// Runs until the future is dropped, which aborts all attempts.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let context = &self.context;
            let mut task = context.periodic("jobs", POLL_INTERVAL);
            let mut groups = LedGroups::new(context.groups.clone());
            let mut running = JoinSet::new();
            let mut attempts = BTreeMap::<Key, Attempt>::new();
            loop {
                tokio::select! {
                    () = task.tick() => {}
                    // The job may be stored before its group announces the new index, so all groups are checked.
                    () = context.jobs.woken() => groups = LedGroups::new(context.groups.clone()),
                }
                fail::fail_point!("training::look");
                while let Some(ended) = running.try_join_next() {
                    if let Err(error) = ended {
                        tracing::error!(%error, "job executor failed");
                    }
                }
                attempts.retain(|_, it| !it.task.is_finished() || it.began.elapsed() < RETRY_RESET_AFTER);
                for group in groups
                    .poll_changed()
                    .into_iter()
                    .filter(|_| !context.jobs.is_stopped())
                {
                    let open = self.open_work(group).await.unwrap_or_else(|error| {
                        task.fail();
                        tracing::warn!(%group, error = chain(&error), "cannot list open jobs; retrying");
                        Vec::new()
                    });
                    for (key, record) in open {
                        let number = match attempts.get(&key) {
                            Some(earlier) if !earlier.task.is_finished() => continue,
                            earlier => earlier.map_or(0, |it| it.number + 1),
                        };
                        let task = running.spawn(self.clone().attempt(group, key.clone(), record, number));
                        attempts.insert(
                            key,
                            Attempt {
                                task,
                                began: Instant::now(),
                                number,
                            },
                        );
                    }
                }
            }
        })
    }

    /// The index entries of a group's open jobs and runs, except for custom jobs.
    async fn open_work(&self, group: GroupId) -> Result<Vec<(Key, Record)>, Failure> {
        let groups = &self.context.groups;
        let caller = Caller::internal("job runner");
        let scan = |from| groups.scan_all(&caller, group, from, same_kind, Consistency::Local);
        let mut open = scan(Key::OpenJob(String::new())).await?;
        open.retain(|(_, record)| !matches!(JobKind::from_record(record), Some(JobKind::Custom(_))));
        if !self.context.control.current().pipelines.is_empty() {
            open.extend(scan(Key::OpenRun(String::new(), 0)).await?);
        }
        Ok(open)
    }

    async fn attempt(self, group: GroupId, key: Key, record: Record, number: u32) {
        if let Some(retries) = number.checked_sub(1) {
            // sleep: backs off after an interrupted attempt.
            sleep(RETRY.jittered(retries)).await;
            if !self.context.groups.leads(group) {
                return;
            }
        }
        let (id, execute): (_, Executor) = match (key, JobKind::from_record(&record)) {
            (Key::OpenJob(id), Some(JobKind::Training)) => (id, coordinator::train),
            (Key::OpenJob(id), Some(JobKind::Partitioned(_))) => (id, self.partitioned),
            (Key::OpenRun(pipeline, number), _) => {
                let Self {
                    context,
                    authorizer,
                    predict,
                    ..
                } = self;
                return RunExecutor {
                    context,
                    authorizer,
                    predict,
                    pipeline,
                    number,
                }
                .run()
                .await;
            }
            _ => return,
        };
        match Claim::acquire(&self.context, &id).await {
            Ok(claim) => execute(claim).await,
            // The job has ended since the scan.
            Err(Failure::Rejected(_)) => {}
            Err(error) => tracing::warn!(job = id, %error, "cannot claim the job"),
        }
    }
}
