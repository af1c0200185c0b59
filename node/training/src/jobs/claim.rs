//! A coordinator's claim on a job: only the newest claim can advance it.
//!
//! Invariant: the state machine rejects an older claim, whose coordinator then stops.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use covey_auth::work::{self, Permissions};
use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::WorkOwner;
use covey_state::jobs::job::Job;
use covey_state::machine::output::CommandOutput;
use covey_state::{Command, Key, Rejection};
use futures::future::BoxFuture;

/// How often a running job checks whether it should stop.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The name of the coordinator in the log.
const COORDINATOR: &str = "job coordinator";

/// A job that this node coordinates, with the epoch of the claim.
#[derive(Clone)]
pub struct Claim {
    /// The node that coordinates the job.
    pub context: Context,
    pub job: Job,
    /// The permissions that its owner needs, once they are known.
    permissions: Arc<OnceLock<Permissions>>,
}

impl Claim {
    /// Claims the job with the next epoch.
    pub async fn acquire(context: &Context, id: &str) -> Result<Self, Failure> {
        let caller = Caller::internal(COORDINATOR);
        let group = context.groups.group_of_name(id);
        let claim = Command::ClaimJob {
            id: id.to_owned(),
            node: context.groups.node(),
        };
        let applied = context.groups.propose_unique(&caller, group, claim).await?;
        let mut job = crate::job(context, &caller, id).await?;
        if let CommandOutput::Number(epoch) = applied.response {
            job.epoch = epoch;
        }
        let context = context.clone();
        Ok(Self {
            context,
            job,
            permissions: Arc::default(),
        })
    }

    /// Checks that the job's owner may still run it, and returns that owner.
    pub fn authorize(&self) -> BoxFuture<'_, Result<Option<WorkOwner>, Failure>> {
        Box::pin(async move {
            let Self { context, job, .. } = self;
            if job.owner.is_none() || !context.checks_owners() {
                return Ok(job.owner.clone());
            }
            let caller = Caller::internal(COORDINATOR);
            let permissions = match self.permissions.get() {
                Some(known) => known,
                None => {
                    let derived = work::job_permissions(context, &caller, job).await?;
                    self.permissions.get_or_init(|| derived)
                }
            };
            if work::check_job_with(context, job, permissions).is_ok() {
                return Ok(job.owner.clone());
            }
            // A denial is final, so it must not come from outdated rules or precede a transfer.
            context.groups.sync_catalog(&caller).await?;
            let current = crate::job(context, &caller, &job.id).await?;
            work::check_job_with(context, &current, permissions)?;
            Ok(current.owner)
        })
    }

    /// Returns the denial when the job's owner loses access.
    pub(crate) async fn denied(&self) -> Failure {
        loop {
            // sleep: a token expires without a log entry.
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Err(denial @ Failure::Denied { .. }) = self.authorize().await {
                return denial;
            }
        }
    }

    /// Commits the next step.
    pub async fn advance(&mut self, checkpoint: Vec<u8>, loss: f64) -> Result<(), Failure> {
        self.advance_after(0, checkpoint, loss).await
    }

    /// Commits the next step, keeping the first `kept` bytes of the checkpoint.
    pub(crate) async fn advance_after(
        &mut self,
        kept: usize,
        checkpoint: Vec<u8>,
        loss: f64,
    ) -> Result<(), Failure> {
        self.job.checkpoint.truncate(kept);
        self.extend(checkpoint, loss).await
    }

    /// Commits the next step, which only adds to the checkpoint.
    pub async fn extend(&mut self, suffix: Vec<u8>, loss: f64) -> Result<(), Failure> {
        let step = self.job.step + 1;
        let advance = Command::AdvanceJob {
            id: self.job.id.clone(),
            epoch: self.job.epoch,
            step,
            checkpoint: suffix.clone(),
            loss,
            kept: self.job.checkpoint.len() as u64,
        };
        self.propose(advance).await?;
        self.job.checkpoint.extend(suffix);
        self.job.step = step;
        Ok(())
    }

    /// Sends a command about the job to its group.
    pub async fn propose(&self, command: Command) -> Result<(), Failure> {
        let caller = Caller::internal(COORDINATOR);
        let groups = &self.context.groups;
        let group = groups.group_of_name(&self.job.id);
        groups.propose_unique(&caller, group, command).await.map(|_| ())
    }

    /// Returns when this node should stop working on the job: it was cancelled, another node leads its group, or this node stops.
    /// Also fails the job and returns if its owner loses access.
    pub async fn revoked(&self) {
        tokio::select! {
            () = self.superseded() => {}
            denial = self.denied() => self.handle_error(&denial).await,
        }
    }

    async fn superseded(&self) {
        let context = &self.context;
        let id = &self.job.id;
        let groups = &context.groups;
        let group = context.groups.group_of_name(id);
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        loop {
            ticks.tick().await;
            // If the group temporarily has no leader, the work continues.
            let led_elsewhere = groups.leader(group).is_some_and(|leader| leader != groups.node());
            if context.jobs.is_stopped() || led_elsewhere {
                return;
            }
            let caller = Caller::internal(COORDINATOR);
            let open = Key::OpenJob(id.clone());
            if let Ok(None) = groups.get(&caller, group, open, Consistency::Local).await {
                return;
            }
        }
    }

    /// Marks the job as failed if the error is permanent; after a temporary one, the next coordinator continues.
    pub async fn handle_error(&self, error: &Failure) {
        let id = &self.job.id;
        match error {
            // Every coordinator would break a security rule again, and none can read an erased training set.
            Failure::Rejected(rejection @ (Rejection::Conflict { .. } | Rejection::WrongState { .. }))
                if rejection.security_rule().is_none()
                    && !covey_datasets::dataset::is_lost_to_erasure(error) =>
            {
                tracing::info!(job = id, %error, "another coordinator has the job");
            }
            error if error.is_transient() => {
                tracing::warn!(job = id, %error, "job interrupted; it will be resumed");
            }
            error => {
                let reason = error.to_string();
                let fail = Command::FailJob {
                    id: id.clone(),
                    epoch: self.job.epoch,
                    reason,
                };
                if let Err(second) = self.propose(fail).await {
                    tracing::warn!(job = id, %error, %second, "failed job could not be marked as failed");
                }
            }
        }
    }
}
