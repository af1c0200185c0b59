//! What the owner of a pipeline or job needs now: the permissions of its edges in the dependency graph, and of the PII columns that it
//! cannot do without.
//!
//! A check fails with [`Failure::Denied`] if the owner has lost access. It audits nothing; [`RunAccess`] does that.

mod changes;
mod columns;
mod inputs;
mod records;
mod run;

use std::collections::BTreeSet;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_state::access::project::project_of;
use covey_state::access::{Action, Object, ObjectKind, WorkOwner};
use covey_state::catalog::revision::ServiceRef;
use covey_state::governance::graph::Dependent as _;
use covey_state::jobs::custom_job::Program;
use covey_state::jobs::dataset::DatasetSpec;
use covey_state::jobs::job::Job;
use covey_state::jobs::pipeline::Pipeline;
use futures::future::BoxFuture;

pub use self::changes::ChangeAccess;
pub use self::columns::reads_column;
pub use self::run::RunAccess;

/// The submitter of a retraining run's jobs.
pub const RUN_AUTHOR: &str = "pipeline";

/// Actions with their objects.
pub type Permissions = Vec<(Action, Object)>;

/// Checks that a pipeline's owner could run it now.
pub fn check_pipeline<'a>(
    context: &'a Context,
    caller: &'a Caller,
    pipeline: &'a Pipeline,
) -> BoxFuture<'a, Result<(), Failure>> {
    Box::pin(async move {
        if context.owner_principal(pipeline.owner())?.is_none() {
            return Ok(());
        }
        let template = records::template(context, caller, pipeline).await?;
        let permissions = run_permissions(context, caller, pipeline, template.as_ref()).await?;
        for permission in &permissions {
            check_run_permission(context, caller, pipeline, permission).await?;
        }
        check_role(context, pipeline.owner(), pipeline.run.as_deref())
    })
}

/// Checks that a job's owner may still run it.
pub fn check_job<'a>(
    context: &'a Context,
    caller: &'a Caller,
    job: &'a Job,
) -> BoxFuture<'a, Result<(), Failure>> {
    Box::pin(async move {
        if context.owner_principal(job.owner.as_ref())?.is_none() {
            return Ok(());
        }
        check_job_with(context, job, &job_permissions(context, caller, job).await?)
    })
}

/// Like [`check_job`], with the result of [`job_permissions`]. It reads only this node's copy of the rules.
pub fn check_job_with(context: &Context, job: &Job, permissions: &[(Action, Object)]) -> Result<(), Failure> {
    let owner = job.owner.as_ref();
    context.check_owner(owner, permissions)?;
    check_role(context, owner, job.spec.run.as_deref())
}

/// Checks that an owner could give a custom job its role.
pub fn check_role(
    context: &Context,
    owner: Option<&WorkOwner>,
    program: Option<&Program>,
) -> Result<(), Failure> {
    let (Some(program), Some(owner), Some(principal)) = (program, owner, context.owner_principal(owner)?)
    else {
        return Ok(());
    };
    let control = context.control.current();
    let rules = &control.access.rules;
    let has_role = rules.roles_of(&principal).any(|held| {
        held.role == program.role && (held.project.is_none() || held.project == program.project.as_deref())
    });
    if has_role || rules.allows(&principal, Action::Alter, &Object::all(ObjectKind::Access)) {
        return Ok(());
    }
    Err(context.deny_owner(
        owner,
        &format!("does not have the role `{}` of `run.role`", program.role),
    ))
}

/// A PII column that the object with this stored name could read under the owner `to`, but not with the roles of `from`.
pub fn gained_column(control: &ControlState, name: &str, from: &WorkOwner, to: &WorkOwner) -> Option<Object> {
    let before = columns::Clearance::Owner(from.principal());
    let after = inputs::reachable(control, name, &columns::Clearance::Owner(to.principal()));
    let gained = after.iter().find(|column| !before.allows(control, column))?;
    Some(columns::permission(gained).1)
}

/// The permissions that a job needs while it runs.
pub fn job_permissions<'a>(
    context: &'a Context,
    caller: &'a Caller,
    job: &'a Job,
) -> BoxFuture<'a, Result<Permissions, Failure>> {
    Box::pin(async move {
        let mut permissions = job.spec.permissions();
        if job.submitted_by == RUN_AUTHOR {
            // The run checks its own edges to these at each stage.
            permissions.retain(|(_, object)| !matches!(object.kind, ObjectKind::Dataset | ObjectKind::Model));
        }
        if job.spec.run.is_some() {
            permissions.push((Action::Run, Object::named(ObjectKind::Job, &job.id)));
        } else if context.control.current().has_pii() {
            let read = columns::of_job(context, caller, &job.spec).await?;
            permissions.extend(read.iter().map(columns::permission));
        }
        Ok(permissions)
    })
}

/// The permissions of a run that computes this dataset specification. Fails if it would read a view that is no longer shared.
async fn run_permissions(
    context: &Context,
    caller: &Caller,
    pipeline: &Pipeline,
    template: Option<&DatasetSpec>,
) -> Result<Permissions, Failure> {
    let mut permissions = pipeline.run_permissions(template);
    check_shared(&context.control.current(), pipeline, &permissions)?;
    let has_pii = context.control.current().has_pii();
    if let (Some(spec), None, true) = (template, &pipeline.predict, has_pii) {
        let required = columns::required_by_run(context, caller, pipeline, spec).await?;
        permissions.extend(required.iter().map(columns::permission));
    }
    Ok(permissions)
}

/// Checks one of [`run_permissions`]. A pipeline's definition does not show its champion's columns, so their denial has the cause.
async fn check_run_permission(
    context: &Context,
    caller: &Caller,
    pipeline: &Pipeline,
    permission: &(Action, Object),
) -> Result<(), Failure> {
    let checked = context.check_owner(pipeline.owner(), std::slice::from_ref(permission));
    let object = &permission.1;
    if checked.is_ok() || object.kind != ObjectKind::Column {
        return checked;
    }
    let Some(owner) = pipeline.owner() else {
        return checked;
    };
    let used = columns::of_champion(context, caller, pipeline).await?;
    if used.iter().all(|it| columns::permission(it) != *permission) {
        return checked;
    }
    let problem = format!(
        "may not read {object}, which a run needs to evaluate the champion, model `{}@{}` \
         (choose an owner that may read the column, or move the alias to a version that does not use it)",
        pipeline.model, pipeline.alias
    );
    Err(context.deny_owner(owner, &problem))
}

/// The reads of other projects' views through a service. They are audited, because those projects do not see the service's records.
fn shared_reads(control: &ControlState, service: ServiceRef<'_>) -> Permissions {
    let plan = ServicePlan::from_catalog(control, service).unwrap_or_default();
    let names: BTreeSet<&str> = plan
        .views
        .iter()
        .map(|it| it.view.definition.name.as_str())
        .collect();
    let shared = names
        .into_iter()
        .filter(|name| project_of(name) != project_of(service.name));
    shared
        .map(|name| (Action::Read, Object::named(ObjectKind::View, name)))
        .collect()
}

/// Checks the shares of the views that these permissions cover.
fn check_shared(
    control: &ControlState,
    pipeline: &Pipeline,
    permissions: &[(Action, Object)],
) -> Result<(), Failure> {
    for (_, object) in permissions {
        let name = object.name.as_deref().unwrap_or_default();
        if object.kind == ObjectKind::View {
            control.check_shared(&pipeline.name, [name])?;
        } else if let (ObjectKind::Service, Some(service)) = (object.kind, control.services.get(name)) {
            control.check_shared(name, service.views.iter().map(|it| &it.view))?;
        }
    }
    Ok(())
}
