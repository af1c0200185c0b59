//! The job runner: on each node, it runs the unfinished jobs and pipeline runs of the groups that the node leads.
//!
//! It finds them in each group's indexes of open work, claims each job, and passes the [`Claim`] to the executor of the job's kind.
//! An executor stores progress through its claim, and stops when that is revoked. For example, after a leader fails during a training,
//! the new leader's runner claims the job with the next epoch, and the training continues from its last checkpoint. Any node can run a
//! custom job, so those are claimed by idle nodes instead ([`crate::custom_jobs`]).
//!
//! Invariant: a node runs at most one attempt of each job or run. Work that is still open after an attempt is resumed with backoff.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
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
use futures::stream;
use tokio::sync::watch;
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
/// The name under which results are recorded.
const TASK: &str = "jobs";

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
    group: GroupId,
    began: Instant,
    number: u32,
    last_failure: LastFailure,
}

/// Why a job could not be claimed, or a run could not advance. Its attempts share it, so it lasts until one of them succeeds.
type LastFailure = watch::Sender<Option<Failure>>;

/// The state of the runner between passes.
struct Dispatcher {
    runner: JobRunner,
    groups: LedGroups,
    /// Whether a submitter has woken the runner since the last pass.
    is_woken: Arc<AtomicBool>,
    /// The groups whose open work the last pass could not list.
    unlisted: BTreeSet<GroupId>,
    running: JoinSet<()>,
    attempts: BTreeMap<Key, Attempt>,
}

impl Dispatcher {
    async fn pass(&mut self) -> Result<(), Failure> {
        fail::fail_point!("training::look");
        let context = &self.runner.context;
        while let Some(ended) = self.running.try_join_next() {
            if let Err(error) = ended {
                let failure = Failure::internal("a job executor", error);
                context.tasks.record_panic(TASK, failure);
            }
        }
        self.attempts
            .retain(|_, it| !it.task.is_finished() || context.groups.leads(it.group));
        let mut result = Ok(());
        for group in self.due_groups() {
            if self.runner.context.jobs.is_stopped() {
                return result;
            }
            match self.runner.open_work(group).await {
                Ok(open) => self.start_attempts(group, open),
                Err(failure) => {
                    tracing::debug!(%group, error = chain(&failure), "cannot list open jobs; retrying");
                    self.unlisted.insert(group);
                    result = result.and(Err(failure));
                }
            }
        }
        for attempt in self.attempts.values() {
            if let Some(failure) = &*attempt.last_failure.borrow()
                && self.runner.context.groups.leads(attempt.group)
            {
                return result.and(Err(failure.restated("running a job")));
            }
        }
        result
    }

    /// The led groups that may have new open work.
    fn due_groups(&mut self) -> BTreeSet<GroupId> {
        let groups = &self.runner.context.groups;
        // The job may be stored before its group announces the new index, so all groups are checked.
        if self.is_woken.swap(false, Ordering::Relaxed) {
            self.groups = LedGroups::new(groups.clone());
        }
        let mut due = std::mem::take(&mut self.unlisted);
        due.retain(|group| groups.leads(*group));
        due.extend(self.groups.poll_changed());
        due
    }

    /// Starts an attempt for the open work that has no running one, and forgets the finished attempts of closed work.
    fn start_attempts(&mut self, group: GroupId, open: Vec<(Key, Record)>) {
        let open_keys: BTreeSet<&Key> = open.iter().map(|(key, _)| key).collect();
        self.attempts
            .retain(|key, it| it.group != group || !it.task.is_finished() || open_keys.contains(key));
        for (key, record) in open {
            let (number, last_failure) = match self.attempts.get(&key) {
                Some(earlier) if !earlier.task.is_finished() => continue,
                Some(earlier) if earlier.began.elapsed() >= RETRY_RESET_AFTER => {
                    (0, earlier.last_failure.clone())
                }
                Some(earlier) => (earlier.number + 1, earlier.last_failure.clone()),
                None => (0, LastFailure::new(None)),
            };
            let work = self
                .runner
                .clone()
                .attempt(group, key.clone(), record, number, last_failure.clone());
            let attempt = Attempt {
                task: self.running.spawn(work),
                group,
                began: Instant::now(),
                number,
                last_failure,
            };
            self.attempts.insert(key, attempt);
        }
    }
}

impl JobRunner {
    /// Runs until the future is dropped, which aborts all attempts.
    pub fn run(self) -> BoxFuture<'static, ()> {
        let is_woken = Arc::new(AtomicBool::new(false));
        let submissions = stream::unfold(
            (self.context.clone(), Arc::clone(&is_woken)),
            |(context, is_woken)| async move {
                context.jobs.woken().await;
                is_woken.store(true, Ordering::Relaxed);
                Some(((), (context, is_woken)))
            },
        );
        let task = self.context.periodic(TASK, POLL_INTERVAL).on_wakeup(submissions);
        let dispatcher = Dispatcher {
            groups: LedGroups::new(self.context.groups.clone()),
            runner: self,
            is_woken,
            unlisted: BTreeSet::new(),
            running: JoinSet::new(),
            attempts: BTreeMap::new(),
        };
        task.run(dispatcher, |dispatcher| Box::pin(dispatcher.pass()))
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

    async fn attempt(self, group: GroupId, key: Key, record: Record, number: u32, last_failure: LastFailure) {
        let report = |result: Result<(), Failure>| {
            last_failure.send_replace(result.err());
        };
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
                    rebuilds: AtomicU32::new(0),
                }
                .run(report)
                .await;
            }
            _ => return,
        };
        match Claim::acquire(&self.context, &id).await {
            Ok(claim) => {
                report(Ok(()));
                execute(claim).await;
            }
            // The job has ended since the scan.
            Err(Failure::Rejected(_)) => report(Ok(())),
            Err(error) => {
                tracing::warn!(job = id, %error, "cannot claim the job");
                report(Err(error));
            }
        }
    }
}
