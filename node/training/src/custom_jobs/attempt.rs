//! One attempt at a custom job: its token, its process, and the lease on the job.
//!
//! Invariants: a node that cannot renew its lease stops the process before another node can claim the job. A job succeeds or
//! fails only after its tokens are revoked.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_registry::external::{JobConnection, JobProcess};
use covey_registry::registry::external::EXTERNAL_DIR;
use covey_runtime::error::{Failure, chain};
use covey_state::Command;
use covey_state::access::Secret;
use covey_state::jobs::custom_job::{LEASE_MICROS, Network, Program};
use covey_state::time_span::format_time_span;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::log::Log;
use super::token;
use crate::Claim;

/// The maximum number of attempts per job. A job is retried if its node is lost, but not if its process fails.
const ATTEMPTS_MAX: u64 = 10;
/// How often the lease is renewed, along with the process's new output.
const RENEW_INTERVAL: Duration = Duration::from_secs(2);
/// How long a node continues without a renewal: the lease minus the time needed to stop the process.
const RENEW_TIMEOUT: Duration =
    Duration::from_micros(LEASE_MICROS.unsigned_abs()).saturating_sub(Duration::from_secs(5));
/// How long to wait for the remaining output after the process exits. Its children may still hold the pipe.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The outcome of an attempt.
enum AttemptOutcome {
    Succeeded,
    /// The job fails, for this reason.
    Failed(String),
    /// The job is cancelled, or left to the next attempt.
    Interrupted,
}

/// Runs a claimed job until its process exits or the lease is lost. Fails if its outcome cannot be recorded.
pub(super) async fn execute(claim: Claim) -> Result<(), Failure> {
    let secret = Secret::new(rand::random());
    let id = claim.job.id.clone();
    let epoch = claim.job.epoch;
    let log = Log::new(claim.job.checkpoint.clone(), &secret);
    let ended = CancellationToken::new();
    let lost = CancellationToken::new();
    let work = async {
        let outcome = match run(&claim, &secret, &log, &lost).await {
            Ok(outcome) => outcome,
            Err(error) if error.is_transient() => {
                log.append(format!("covey: {}\n", chain(&error)).as_bytes());
                AttemptOutcome::Interrupted
            }
            Err(error) => AttemptOutcome::Failed(chain(&error)),
        };
        let revoked = token::revoke_all(&claim.context, &claim.job).await;
        ended.cancel();
        revoked.map(|()| outcome)
    };
    let lease = async {
        let renewal = renew_lease(&claim, &log, &ended).await;
        lost.cancel();
        if let Err(error) = renewal {
            tracing::info!(job = claim.job.id, %error, "lost the lease on the job");
        }
    };
    let (outcome, ()) = tokio::join!(work, lease);
    let recorded = match outcome {
        Ok(AttemptOutcome::Succeeded) => {
            let metrics = BTreeMap::new();
            let output = Vec::new();
            claim
                .propose(Command::FinishJob {
                    id,
                    epoch,
                    version: 0,
                    metrics,
                    output,
                })
                .await
        }
        Ok(AttemptOutcome::Failed(reason)) => claim.propose(Command::FailJob { id, epoch, reason }).await,
        Ok(AttemptOutcome::Interrupted) => Ok(()),
        Err(error) => Err(error),
    };
    if let Err(error) = &recorded {
        tracing::warn!(
            job = claim.job.id,
            error = chain(error),
            "cannot record the job's outcome"
        );
    }
    match recorded {
        // The job was cancelled, or claimed by another node.
        Err(Failure::Rejected(_)) => Ok(()),
        recorded => recorded,
    }
}

async fn run(
    claim: &Claim,
    secret: &Secret,
    log: &Log,
    lost: &CancellationToken,
) -> Result<AttemptOutcome, Failure> {
    let context = &claim.context;
    let job = &claim.job;
    let program = job.spec.run.as_deref();
    let program = program.ok_or_else(|| Failure::invalid("job", "it has no program"))?;
    if job.epoch > ATTEMPTS_MAX {
        return Ok(AttemptOutcome::Failed(format!(
            "it was interrupted {ATTEMPTS_MAX} times"
        )));
    }
    // The node that ran the previous attempt may have died.
    token::revoke_all(context, job).await?;
    claim.authorize().await?;
    let access = match program.network {
        Network::Host => Some(create_api_access(claim, program, secret).await?),
        Network::None => None,
    };
    if lost.is_cancelled() {
        return Ok(AttemptOutcome::Interrupted);
    }
    log.append(format!("covey: attempt {} on {}\n", job.epoch, context.groups.node()).as_bytes());
    tracing::info!(job = job.id, by = job.submitted_by, "starting the job's process");
    let parent = context.config.store_path(EXTERNAL_DIR);
    let (mut process, output) = JobProcess::start(&parent, program, access.as_ref()).await?;
    let time = program.resources.time_micros;
    let stopped = CancellationToken::new();
    let watch = async {
        let ended = timeout(Duration::from_micros(time.unsigned_abs()), process.wait());
        let exited = async {
            match lost.run_until_cancelled(ended).await {
                Some(Ok(Ok(()))) => AttemptOutcome::Succeeded,
                // A node shutdown may signal all of its processes.
                Some(Ok(Err(_))) if context.jobs.is_stopped() => AttemptOutcome::Interrupted,
                Some(Ok(Err(reason))) => AttemptOutcome::Failed(format!("its process failed: {reason}")),
                Some(Err(_)) => AttemptOutcome::Failed(format!(
                    "its process exceeded its `time` of {}",
                    format_time_span(time)
                )),
                None => AttemptOutcome::Interrupted,
            }
        };
        let outcome = tokio::select! {
            outcome = exited => outcome,
            denial = claim.denied() => AttemptOutcome::Failed(denial.to_string()),
        };
        process.stop().await;
        let _ = timeout(DRAIN_TIMEOUT, stopped.cancelled()).await;
        stopped.cancel();
        outcome
    };
    let read = async {
        stopped.run_until_cancelled(log.follow(output)).await;
        stopped.cancel();
    };
    Ok(tokio::join!(watch, read).0)
}

/// Creates the token and returns the settings with which the job connects to this node.
async fn create_api_access(
    claim: &Claim,
    program: &Program,
    secret: &Secret,
) -> Result<JobConnection, Failure> {
    let config = &claim.context.config;
    let (scheme, authority) = match &config.tls {
        Some(identity) => {
            let read = tokio::fs::read(&identity.files().ca).await;
            let read = read.map_err(|error| Failure::internal("reading the CA certificate", error))?;
            ("https", Some(read.into()))
        }
        None => ("http", None),
    };
    token::create(&claim.context, &claim.job, program, secret).await?;
    let url = format!("{scheme}://{}", config.api_advertise);
    let catalog = claim.context.control.current();
    Ok(JobConnection {
        url,
        secret: secret.clone(),
        ca_certificate: authority,
        project: catalog.qualifier(&claim.job.id).map(|it| it.name.clone()),
    })
}

/// Renews the lease and stores the log, with a final renewal when `wait` is cancelled. An error means that the lease is lost.
async fn renew_lease(claim: &Claim, log: &Log, ended: &CancellationToken) -> Result<(), Failure> {
    let mut stored = claim.job.checkpoint.clone();
    let mut step = claim.job.step;
    let mut deadline = Instant::now() + RENEW_TIMEOUT;
    let mut ticks = interval(RENEW_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let is_last = ended.run_until_cancelled(ticks.tick()).await.is_none();
        let text = log.text();
        let sent_at = Instant::now();
        let kept = if text.starts_with(&stored) { stored.len() } else { 0 };
        let renew = Command::AdvanceJob {
            id: claim.job.id.clone(),
            epoch: claim.job.epoch,
            step: step + 1,
            checkpoint: text[kept..].to_vec(),
            loss: 0.0,
            kept: kept as u64,
        };
        match timeout_at(deadline, claim.propose(renew)).await {
            Ok(Ok(())) if is_last => return Ok(()),
            Ok(Ok(())) => (stored, step, deadline) = (text, step + 1, sent_at + RENEW_TIMEOUT),
            Ok(Err(error))
                if error.is_transient() && !is_last && Instant::now() + RENEW_INTERVAL < deadline => {}
            Ok(Err(error)) => return Err(error),
            Err(_) => return Err(Failure::unavailable("the job's group")),
        }
    }
}
