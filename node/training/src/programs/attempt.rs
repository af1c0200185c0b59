//! One attempt at a custom job: its token, its process, and the lease on the job.
//!
//! Invariants: a node that cannot renew its lease stops the process before another node can claim the job. A job succeeds or
//! fails only after its tokens are revoked.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_registry::external::{JobProcess, Way};
use covey_registry::registry::external::FOLDER;
use covey_runtime::error::{Failure, chain};
use covey_state::Command;
use covey_state::access::Secret;
use covey_state::program::{LEASE_MICROS, Network, Program};
use covey_state::window::window_text;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::log::Log;
use super::token;
use crate::Claim;

/// The maximum number of attempts per job. A job is retried if its node is lost, but not if its process fails.
const ATTEMPTS_MAX: u64 = 10;
/// How often the lease is renewed, along with the process's new output.
const RENEW_EVERY: Duration = Duration::from_secs(2);
/// How long a node continues without a renewal: the lease minus the time needed to stop the process.
const HELD_FOR: Duration =
    Duration::from_micros(LEASE_MICROS.unsigned_abs()).saturating_sub(Duration::from_secs(5));
/// How long to wait for the remaining output after the process exits. Its children may still hold the pipe.
const LAST_WITHIN: Duration = Duration::from_secs(1);

/// The outcome of an attempt.
enum End {
    Succeeded,
    /// The job fails, for this reason.
    Failed(String),
    /// The job is cancelled, or left to the next attempt.
    Interrupted,
}

/// Runs a claimed job until its process exits or the lease is lost.
pub(super) async fn make(claim: Claim) {
    let (secret, id, epoch) = (Secret::new(rand::random()), claim.job.id.clone(), claim.job.epoch);
    let log = Log::new(claim.job.checkpoint.clone(), &secret);
    let (ended, lost) = (CancellationToken::new(), CancellationToken::new());
    let work = async {
        let end = match run(&claim, &secret, &log, &lost).await {
            Ok(end) => end,
            Err(error) if error.may_pass() => {
                log.add(format!("covey: {}\n", chain(&error)).as_bytes());
                End::Interrupted
            }
            Err(error) => End::Failed(chain(&error)),
        };
        let revoked = token::revoke_all(&claim.context, &claim.job).await;
        ended.cancel();
        revoked.map(|()| end)
    };
    let lease = async {
        let kept = keep(&claim, &log, &ended).await;
        lost.cancel();
        if let Err(error) = kept {
            tracing::info!(job = claim.job.id, %error, "lost the lease on the job");
        }
    };
    let (end, ()) = tokio::join!(work, lease);
    let told = match end {
        Ok(End::Succeeded) => {
            let (metrics, output) = (BTreeMap::new(), Vec::new());
            claim
                .ask(Command::FinishJob {
                    id,
                    epoch,
                    version: 0,
                    metrics,
                    output,
                })
                .await
        }
        Ok(End::Failed(reason)) => claim.ask(Command::FailJob { id, epoch, reason }).await,
        Ok(End::Interrupted) => Ok(()),
        Err(error) => Err(error),
    };
    if let Err(error) = told {
        tracing::warn!(
            job = claim.job.id,
            error = chain(&error),
            "cannot record the job's outcome"
        );
    }
}

async fn run(claim: &Claim, secret: &Secret, log: &Log, lost: &CancellationToken) -> Result<End, Failure> {
    let (context, job) = (&claim.context, &claim.job);
    let program = job.spec.run.as_deref();
    let program = program.ok_or_else(|| Failure::invalid("job", "it has no program"))?;
    if job.epoch > ATTEMPTS_MAX {
        return Ok(End::Failed(format!("it was interrupted {ATTEMPTS_MAX} times")));
    }
    // The node that ran the previous attempt may have died.
    token::revoke_all(context, job).await?;
    let way = match program.network {
        Network::Host => Some(way(claim, program, secret).await?),
        Network::None => None,
    };
    if lost.is_cancelled() {
        return Ok(End::Interrupted);
    }
    log.add(format!("covey: attempt {} on {}\n", job.epoch, context.groups.node()).as_bytes());
    tracing::info!(job = job.id, by = job.submitted_by, "starting the job's process");
    let parent = context.config.store_path(FOLDER);
    let (mut process, output) = JobProcess::start(&parent, program, way.as_ref()).await?;
    let (time, stopped) = (program.resources.time_micros, CancellationToken::new());
    let watch = async {
        let ended = timeout(Duration::from_micros(time.unsigned_abs()), process.ended());
        let end = match lost.run_until_cancelled(ended).await {
            Some(Ok(Ok(()))) => End::Succeeded,
            // A node shutdown may signal all of its processes.
            Some(Ok(Err(_))) if context.jobs.is_stopped() => End::Interrupted,
            Some(Ok(Err(how))) => End::Failed(format!("its process failed: {how}")),
            Some(Err(_)) => End::Failed(format!(
                "its process exceeded its `time` of {}",
                window_text(time)
            )),
            None => End::Interrupted,
        };
        process.stop().await;
        let _ = timeout(LAST_WITHIN, stopped.cancelled()).await;
        stopped.cancel();
        end
    };
    let read = async {
        stopped.run_until_cancelled(log.follow(output)).await;
        stopped.cancel();
    };
    Ok(tokio::join!(watch, read).0)
}

/// Creates the token and returns the settings with which the job connects to this node.
async fn way(claim: &Claim, program: &Program, secret: &Secret) -> Result<Way, Failure> {
    let config = &claim.context.config;
    let (scheme, authority) = match &config.tls {
        Some(identity) => {
            let read = tokio::fs::read(&identity.files().ca).await;
            let read =
                read.map_err(|error| Failure::internal("reading the CA certificate", error))?;
            ("https", Some(read.into()))
        }
        None => ("http", None),
    };
    token::create(&claim.context, &claim.job, program, secret).await?;
    let url = format!("{scheme}://{}", config.api_advertise);
    Ok(Way {
        url,
        secret: secret.clone(),
        authority,
    })
}

/// Renews the lease and stores the log, with a final renewal when `ended` is cancelled. An error means that the lease is lost.
async fn keep(claim: &Claim, log: &Log, ended: &CancellationToken) -> Result<(), Failure> {
    let (mut stored, mut step) = (claim.job.checkpoint.clone(), claim.job.step);
    let (mut until, mut turns) = (Instant::now() + HELD_FOR, interval(RENEW_EVERY));
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let is_last = ended.run_until_cancelled(turns.tick()).await.is_none();
        let (text, asked_at) = (log.text(), Instant::now());
        let kept = if text.starts_with(&stored) {
            stored.len()
        } else {
            0
        };
        let renew = Command::AdvanceJob {
            id: claim.job.id.clone(),
            epoch: claim.job.epoch,
            step: step + 1,
            checkpoint: text[kept..].to_vec(),
            loss: 0.0,
            kept: kept as u64,
        };
        match timeout_at(until, claim.ask(renew)).await {
            Ok(Ok(())) if is_last => return Ok(()),
            Ok(Ok(())) => (stored, step, until) = (text, step + 1, asked_at + HELD_FOR),
            Ok(Err(error)) if error.may_pass() && !is_last && Instant::now() + RENEW_EVERY < until => {}
            Ok(Err(error)) => return Err(error),
            Err(_) => return Err(Failure::unavailable("the job's group")),
        }
    }
}
