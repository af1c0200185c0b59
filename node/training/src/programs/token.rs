//! The tokens of jobs: one for each attempt, whose name follows from the job, so that any node can revoke it.
//!
//! Invariant: only the node of the attempt and its program know the secret.

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::declared::wait_until_known;
use covey_runtime::error::Failure;
use covey_state::access::{AccessCommand, Secret, TokenSpec};
use covey_state::job::Job;
use covey_state::program::Program;
use covey_state::window::MINUTE;
use covey_state::{Command, Digest, GroupId, Key, Record};

use super::RUNNER;

/// How much longer than the time of its program a token lives, in microseconds.
const SPARE_MICROS: i64 = MINUTE;
/// The digits of the digest of a job's id that stand in the names of its tokens. An id may be longer than a name.
const DIGITS: usize = 32;

/// The name of the token of a job's attempt, and so of whoever makes the program's requests.
pub fn name(job: &str, epoch: u64) -> String {
    let digits = Digest::of(job.as_bytes()).to_string();
    format!("job-{}-{epoch}", &digits[..DIGITS])
}

/// Makes the token of a job's present attempt.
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
            .plus_micros(program.resources.time_micros + SPARE_MICROS),
        once: false,
        parcel: None,
        job: Some(job.id.clone()),
    };
    change(context, AccessCommand::CreateToken(spec)).await
}

/// Revokes the tokens of a job's attempts up to the present one.
pub async fn revoke_all(context: &Context, job: &Job) -> Result<(), Failure> {
    let (groups, caller) = (&context.groups, Caller::internal(RUNNER));
    let keys = (1..=job.epoch)
        .map(|epoch| Key::Token(name(&job.id, epoch)))
        .collect();
    let found = groups
        .get_many(&caller, GroupId::CONTROL, keys, Consistency::Linearizable)
        .await?;
    for record in found {
        if let Some(Record::Token(token)) = record
            && token.revoked_at.is_none()
            && token.spec.job.as_ref() == Some(&job.id)
        {
            change(context, AccessCommand::RevokeToken(token.spec.name)).await?;
        }
    }
    Ok(())
}

/// Carries out a change, and waits until the nodes know it.
async fn change(context: &Context, command: AccessCommand) -> Result<(), Failure> {
    let (groups, caller) = (&context.groups, Caller::internal(RUNNER));
    let answered = groups
        .ask_unique(&caller, GroupId::CONTROL, Command::Access(command))
        .await?;
    let has_come = |copy: &ControlState| copy.index >= answered.position.index;
    wait_until_known(context, &caller, has_come).await.map(drop)
}
