//! Job tokens: one per attempt, with a name derived from the job so that any node can revoke it.
//!
//! Invariant: only the attempt's node and process know the secret.

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::catalog_sync::wait_for_propagation;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::access::{AccessCommand, Secret, TokenSpec};
use covey_state::jobs::custom_job::Program;
use covey_state::jobs::job::Job;
use covey_state::time_span::MINUTE;
use covey_state::{Command, Digest, GroupId, Key, Record};

use super::RUNNER;

/// How long a token outlives the job's time limit, in microseconds.
const GRACE_MICROS: i64 = MINUTE;
/// The number of digits of the job id's digest in a token name. The id itself may be too long for a name.
const DIGITS: usize = 32;

/// The token name for a job's attempt, which is also the principal of its requests.
pub fn name(job: &str, epoch: u64) -> String {
    let digits = Digest::of(job.as_bytes()).to_string();
    format!("job-{}-{epoch}", &digits[..DIGITS])
}

/// Creates the token for a job's current attempt.
pub(super) async fn create(
    context: &Context,
    job: &Job,
    program: &Program,
    secret: &Secret,
) -> Result<(), Failure> {
    let spec = TokenSpec {
        name: name(&job.id, job.epoch),
        role: program.role.clone(),
        secret: secret.digest(),
        expires_at: context
            .clock
            .now()
            .plus_micros(program.resources.time_micros + GRACE_MICROS),
        once: false,
        parcel: None,
        job: Some(job.id.clone()),
        project: program.project.clone(),
    };
    commit_change(context, job, AccessCommand::CreateToken(spec)).await
}

/// Revokes the tokens of a job's attempts up to the current one.
pub async fn revoke_all(context: &Context, job: &Job) -> Result<(), Failure> {
    let groups = &context.groups;
    let caller = Caller::internal(RUNNER);
    let keys = (1..=job.epoch)
        .map(|epoch| Key::Token(name(&job.id, epoch)))
        .collect();
    let records = groups
        .get_many(&caller, GroupId::CONTROL, keys, Consistency::Linearizable)
        .await?;
    for record in records {
        if let Some(Record::Token(token)) = record
            && token.revoked_at.is_none()
            && token.spec.job.as_ref() == Some(&job.id)
        {
            commit_change(context, job, AccessCommand::RevokeToken(token.spec.name)).await?;
        }
    }
    Ok(())
}

/// Commits a change and waits until the nodes have applied it.
async fn commit_change(context: &Context, job: &Job, command: AccessCommand) -> Result<(), Failure> {
    let groups = &context.groups;
    let caller = Caller::internal(RUNNER).owned_by(job.owner.as_ref());
    let applied = groups
        .propose_unique(&caller, GroupId::CONTROL, Command::Access(command))
        .await?;
    let is_applied = |catalog: &ControlState| catalog.index >= applied.position.index;
    wait_for_propagation(context, &caller, is_applied).await.map(drop)
}
