//! Custom jobs, which run a command or a container image.
//!
//! There is no scheduler. An idle node that may run custom jobs claims the oldest unclaimed one, and renews its lease by writing
//! the job's output to the log (`docs/internals/design/training.md`).
//!
//! Invariants: a node runs only the job kinds that its operator allows, only while authentication is enabled, and one job at a
//! time. A job's token has a role that the submitter had, and reaches no project that the submitter's did not. Outside the
//! default project, it is limited to the job's project.

mod attempt;
mod log;
mod token;

use std::time::Duration;

use covey_cluster::Consistency;
use covey_registry::external::has_container_engine;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::group_client::same_kind;
use covey_state::access::project::{DEFAULT_PROJECT, project_of, qualify};
use covey_state::access::{Action, Object, ObjectKind, Principal, Role, Rules, Verdict};
use covey_state::jobs::custom_job::{Network, Program, is_claimable};
use covey_state::jobs::job::{Job, JobKind, JobSpec};
use covey_state::jobs::pipeline::Pipeline;
use covey_state::{Command, GroupId, Key, Record, Rejection};
use futures::future::{BoxFuture, join_all};
use tokio::time::Instant;

use crate::Claim;

pub use token::{name as token_name, revoke_all as revoke_tokens};

/// How often an idle node polls for jobs.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a poll waits for a group's open jobs.
const SCAN_TIMEOUT: Duration = Duration::from_secs(5);
/// The caller name for the node's own requests in the log.
const RUNNER: &str = "job runner";
/// The name of the background task.
const TASK: &str = "custom jobs";

/// Submits a custom job for `principal`. Submitting the same job again returns the existing one.
pub async fn submit(
    context: &Context,
    caller: &Caller,
    principal: &Principal,
    id: &str,
    mut spec: JobSpec,
) -> Result<Job, Failure> {
    let Some(program) = spec.run.as_deref_mut() else {
        return Err(Failure::invalid("spec.run", "it is missing"));
    };
    let has_explicit_role = !program.role.is_empty();
    admit(context, principal, &Object::named(ObjectKind::Job, id), program)?;
    submit_admitted(context, caller, id, spec, has_explicit_role).await
}

/// Admits the custom job of a pipeline that `principal` applies. With an owner, the pipeline keeps its role unless it names another,
/// and a changed job needs a role that both of them have.
pub fn admit_pipeline(
    context: &Context,
    principal: &Principal,
    pipeline: &mut Pipeline,
) -> Result<(), Failure> {
    let catalog = context.control.current();
    let owner = pipeline.owner().cloned();
    let Some(program) = pipeline.run.as_deref_mut() else {
        return Ok(());
    };
    let stored = catalog.pipelines.get(&pipeline.name);
    if owner.is_some()
        && let Some(stored) = stored.and_then(|it| it.run.as_deref())
    {
        if program.role.is_empty() {
            program.role.clone_from(&stored.role);
        }
        program.project.clone_from(&stored.project);
        if *program == *stored {
            return Ok(());
        }
    }
    let jobs = Object::in_project(ObjectKind::Job, project_of(&pipeline.name));
    admit(context, principal, &jobs, program)?;
    covey_auth::work::check_role(context, owner.as_ref(), Some(&*program))
}

/// Checks that this node would run `custom_job` for `principal`, as this job or any job, and assigns its role.
fn admit(
    context: &Context,
    principal: &Principal,
    job: &Object,
    program: &mut Program,
) -> Result<(), Failure> {
    check_node(context, program)?;
    (program.role, program.project) = resolve_role(
        &context.control.current().access.rules,
        principal,
        job,
        &program.role,
    )?;
    Ok(())
}

/// Submits an admitted job. An existing job may have a different role, unless the submitter specified one.
pub(crate) async fn submit_admitted(
    context: &Context,
    caller: &Caller,
    id: &str,
    mut spec: JobSpec,
    has_explicit_role: bool,
) -> Result<Job, Failure> {
    let command = Command::SubmitJob {
        id: id.to_owned(),
        spec: spec.clone(),
    };
    let groups = &context.groups;
    match groups
        .propose_unique(caller, groups.group_of_name(id), command)
        .await
    {
        Ok(_) | Err(Failure::Rejected(Rejection::Exists { .. })) => {}
        Err(failure) => return Err(failure),
    }
    let existing = crate::job(context, caller, id).await?;
    if let (Some(requested), Some(stored), false) = (&mut spec.run, &existing.spec.run, has_explicit_role) {
        requested.role.clone_from(&stored.role);
        requested.project.clone_from(&stored.project);
    }
    if existing.spec != spec {
        let kind = "another job".to_owned();
        let name = existing.id;
        return Err(Rejection::Exists { kind, name }.into());
    }
    Ok(existing)
}

/// The role of a job's token: the requested one, or else the one that lets `principal` run the job. Also the project that the
/// token is limited to.
fn resolve_role(
    rules: &Rules,
    principal: &Principal,
    job: &Object,
    requested: &str,
) -> Result<(String, Option<String>), Failure> {
    let name = &principal.name;
    let Verdict::Allowed { role, .. } = rules.decide(principal, Action::Run, job) else {
        let reason = format!("`{name}` may not run {job}");
        return Err(Failure::Denied { reason });
    };
    let role = if requested.is_empty() { role } else { requested.to_owned() };
    let project = rules.project_of(ObjectKind::Job, job.name.as_deref().unwrap_or_default());
    let holds = |limit: Option<&str>| {
        let mut roles = rules.roles_of(principal);
        roles.any(|held| held.role == role && held.project == limit)
    };
    let is_cluster_wide =
        holds(None) || rules.allows(principal, Action::Alter, &Object::all(ObjectKind::Access));
    let is_held_in_project = holds(Some(project));
    if !is_cluster_wide && !is_held_in_project {
        let reason =
            format!("`{name}` does not have the role that `run.role` names, and so cannot give it to a job");
        return Err(Failure::Denied { reason });
    }
    // In a project, other patterns match other objects than they do cluster-wide.
    let can_narrow = is_held_in_project || rules.role(&role).is_some_and(Role::has_only_wildcards);
    if project != DEFAULT_PROJECT && !can_narrow && rules.role(&role).is_some_and(|it| !stays_in(it, project))
    {
        let reason = format!(
            "the name patterns of role `{role}` reach beyond project `{project}`, so a job there cannot have it; \
             bind the role in the project, or name another one in `run.role`"
        );
        return Err(Failure::Denied { reason });
    }
    let is_limited = !is_cluster_wide || (project != DEFAULT_PROJECT && can_narrow);
    Ok((role, is_limited.then(|| project.to_owned())))
}

/// Whether a job's token with this cluster-wide role reaches only the objects of one project. No such token reaches jobs.
fn stays_in(role: &Role, project: &str) -> bool {
    let qualifier = qualify(project, "");
    let is_reachable = |kind: &ObjectKind| kind.is_owned() && *kind != ObjectKind::Job;
    role.grants
        .iter()
        .filter(|grant| grant.kinds.iter().any(is_reachable))
        .flat_map(|grant| &grant.names)
        .all(|pattern| pattern.starts_with(&qualifier))
}

/// Rejects a custom job that this node cannot run.
fn check_node(context: &Context, program: &Program) -> Result<(), Failure> {
    let config = &context.config;
    let is_image = program.image.is_some();
    let is_secured =
        context.control.current().access.settings.authentication && !config.without_authentication;
    // Without TLS, the peer port trusts any caller. A node that allows job commands already exposes it.
    let reaches_peers =
        program.network == Network::Host && config.tls.is_none() && !config.allow_job_commands;
    let (state, hint) = if !is_image && !config.allow_job_commands {
        (
            "not allowed to run job commands",
            "use a node that was started with --allow-job-commands",
        )
    } else if is_image && !config.allow_job_images {
        (
            "not allowed to run job images",
            "use a node that was started with --allow-job-images",
        )
    } else if !is_secured {
        (
            "running without authentication",
            "custom jobs run only while authentication is on",
        )
    } else if is_image && reaches_peers {
        (
            "running without TLS, so a container could impersonate a node",
            "give the node a certificate, or set `network: none` on the job",
        )
    } else if is_image && !has_container_engine() {
        (
            "missing a container engine",
            "install Docker or Podman on the node",
        )
    } else {
        return Ok(());
    };
    Err(Failure::Rejected(Rejection::WrongState {
        kind: "node".to_owned(),
        name: context.groups.node().to_string(),
        state: state.to_owned(),
        hint: hint.to_owned(),
    }))
}

/// Claims and runs jobs one at a time, until the future is dropped.
pub fn run_jobs(context: Context) -> BoxFuture<'static, ()> {
    if !context.config.allow_job_commands && !context.config.allow_job_images {
        return Box::pin(std::future::ready(()));
    }
    let task = context.periodic(TASK, POLL_INTERVAL);
    task.run(context, |context| Box::pin(run_next(context)))
}

/// Runs the oldest unclaimed job that this node can run, if any.
async fn run_next(context: &Context) -> Result<(), Failure> {
    if context.jobs.is_stopped() {
        return Ok(());
    }
    let (open, listed) = open_jobs(context).await;
    if let Some(claim) = claim_first(context, open).await? {
        // An earlier failure must not be reported for as long as the job runs.
        context.tasks.record(TASK, Ok(()));
        attempt::execute(claim).await?;
    }
    listed
}

/// The open custom jobs of the available groups, oldest first, and the first failure to list a group.
async fn open_jobs(context: &Context) -> (Vec<(String, GroupId)>, Result<(), Failure>) {
    let groups = &context.groups;
    let scanner = Caller::internal(RUNNER).with_deadline(Instant::now() + SCAN_TIMEOUT);
    let catalog = context.control.current();
    let mut scans = Vec::new();
    for group in groups.data_groups() {
        if catalog.is_inside(groups.node(), catalog.regions_of_group(group)) {
            let from = Key::OpenJob(String::new());
            let scan = groups.scan_all(&scanner, group, from, same_kind, Consistency::Local);
            scans.push(async move { (group, scan.await) });
        }
    }
    let mut open = Vec::new();
    let mut listed = Ok(());
    for (group, entries) in join_all(scans).await {
        // An unavailable group must not hold up the jobs of the others.
        let entries = match entries {
            Ok(entries) => entries,
            Err(error) => {
                tracing::debug!(%group, error = chain(&error), "cannot list jobs");
                listed = listed.and(Err(error));
                continue;
            }
        };
        for (key, record) in entries {
            if let (Key::OpenJob(id), Some(JobKind::Custom(submitted_at))) =
                (key, JobKind::from_record(&record))
            {
                open.push((submitted_at, id, group));
            }
        }
    }
    open.sort();
    let open = open.into_iter().map(|(_, id, group)| (id, group)).collect();
    (open, listed)
}

/// Claims the first of these jobs that is unclaimed and that this node can run.
async fn claim_first(context: &Context, open: Vec<(String, GroupId)>) -> Result<Option<Claim>, Failure> {
    let groups = &context.groups;
    let caller = Caller::internal(RUNNER);
    for (id, group) in open {
        let Some(Record::Job(job)) = groups
            .get(&caller, group, Key::Job(id), Consistency::Local)
            .await?
        else {
            continue;
        };
        let runs_here = job
            .spec
            .run
            .as_deref()
            .is_some_and(|program| check_node(context, program).is_ok());
        if runs_here && is_claimable(&job, context.clock.now()) {
            match Claim::acquire(context, &job.id).await {
                // Another node was faster.
                Err(Failure::Rejected(_)) => {}
                claimed => return claimed.map(Some),
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use covey_state::access::{Grant, Limits};

    use super::*;

    #[test]
    fn role_stays_in_a_project_only_if_every_pattern_names_it() {
        let grant = |kind: ObjectKind, pattern: &str| Grant {
            actions: [Action::Read].into(),
            kinds: [kind].into(),
            names: vec![pattern.to_owned()],
        };
        for (pattern, expected) in [
            ("risk.*", true),
            ("risk.fraud", true),
            ("risk*", false),
            ("*.fraud", false),
            ("ads.*", false),
            ("*", false),
        ] {
            let role = Role {
                name: "runner".to_owned(),
                description: String::new(),
                grants: vec![
                    grant(ObjectKind::Job, "*"),
                    grant(ObjectKind::Artifact, "*"),
                    grant(ObjectKind::Dataset, "risk.*"),
                    grant(ObjectKind::Model, pattern),
                ],
                limits: Limits::default(),
            };
            assert_eq!(stays_in(&role, "risk"), expected, "{pattern}");
        }
    }
}
