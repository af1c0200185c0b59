//! Authorizes and submits replays. The definitions that one proposes are validated by a dry run, and are not applied.

use covey_auth::work::ChangeAccess;
use covey_auth::{PiiPolicy, Visibility};
use covey_batch::replay;
use covey_http::arrow_table;
use covey_proto::convert::{table, try_convert_all};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::jobs::job::{Job, JobSpec};
use covey_state::{Command, Rejection};

use crate::dry_run::{self, Mode};

/// Submits a replay. A job with this ID is returned as it is, if the caller has submitted it for the same deployment.
pub(crate) async fn submit(
    context: &Context,
    caller: &Caller,
    (visibility, policy): (&Visibility, &PiiPolicy),
    id: &str,
    mut request: v1::SubmitReplayRequest,
) -> Result<Job, Failure> {
    if let Ok(job) = covey_training::job(context, caller, id).await {
        let is_same = job
            .spec
            .replay()
            .is_some_and(|it| it.baseline.name == request.deployment);
        // Only a retry has a generated ID again. A chosen one could name a replay of another change.
        if is_same && request.id.is_empty() {
            return Ok(job);
        }
        let kind = "another job".to_owned();
        return Err(Rejection::Exists { kind, name: job.id }.into());
    }
    let planned = plan(context, caller, visibility, &mut request).await?;
    let spec = replay::prepare(context, caller, request, planned.as_ref()).await?;
    authorize(context, caller, visibility, &spec).await?;
    policy.hidden_in_replay(context, caller, &spec).await?.check()?;
    let job = replay::submit(context, caller, id, spec).await?;
    visibility.audit_reads(&job.spec);
    Ok(job)
}

/// Reads a replay's result, with its rows in the requested format.
pub(crate) async fn read(
    context: &Context,
    caller: &Caller,
    access: (&Visibility, &PiiPolicy),
    request: v1::GetReplayRequest,
) -> Result<v1::GetReplayReply, Failure> {
    let is_arrow = request.arrow;
    let mut reply = replay::read(context, caller, access, request).await?;
    if let Some(rows) = reply.rows.take_if(|_| is_arrow) {
        let (names, columns) = table::from_wire_unchecked(rows);
        let types = reply.types.iter().map(|it| it.parse().ok());
        let typed = names.into_iter().zip(types).zip(columns);
        reply.rows = Some(arrow_table::pack(
            typed.map(|((name, data_type), values)| (name, data_type, values)),
        )?);
    }
    Ok(reply)
}

/// The catalog with the request's definitions; `None` if it has none.
async fn plan(
    context: &Context,
    caller: &Caller,
    visibility: &Visibility,
    request: &mut v1::SubmitReplayRequest,
) -> Result<Option<ControlState>, Failure> {
    crate::projects::fill_namespaces(visibility.rules(), &[], &mut request.entities);
    let entities = request
        .entities
        .iter()
        .map(|it| Object::named(ObjectKind::Entity, &it.name));
    let views = request
        .views
        .iter()
        .map(|it| Object::named(ObjectKind::View, &it.name));
    let services = request
        .services
        .iter()
        .map(|it| Object::named(ObjectKind::Service, &it.name));
    let described: Vec<_> = entities
        .chain(views)
        .chain(services)
        .map(|it| (Action::Describe, it))
        .collect();
    if described.is_empty() {
        return Ok(None);
    }
    visibility.require_each(&described)?;
    let mut commands: Vec<Command> = Vec::new();
    commands.extend(
        try_convert_all(std::mem::take(&mut request.entities), "entities")?
            .into_iter()
            .map(Command::PutEntity),
    );
    commands.extend(
        try_convert_all(std::mem::take(&mut request.views), "views")?
            .into_iter()
            .map(Command::PutView),
    );
    commands.extend(
        try_convert_all(std::mem::take(&mut request.services), "services")?
            .into_iter()
            .map(Command::PutService),
    );
    let run = dry_run::run(context, caller, commands, Mode::Atomic).await?;
    match run.edits.into_iter().find_map(Result::err) {
        Some(rejection) => Err(rejection.into()),
        None => Ok(Some(run.after)),
    }
}

/// Checks the permissions for what a replay reads, for other models, and for its temporary views.
async fn authorize(
    context: &Context,
    caller: &Caller,
    visibility: &Visibility,
    job: &JobSpec,
) -> Result<(), Failure> {
    visibility.require_uses(job)?;
    let proposed = job.batch.as_ref().and_then(|it| it.pinned_deployment.as_deref());
    let (Some(replay), Some(proposed)) = (job.replay(), proposed) else {
        return Ok(());
    };
    if !replay.keeps_models {
        for model in proposed.model_names() {
            visibility.require(Action::Read, Object::named(ObjectKind::Model, model))?;
        }
        ChangeAccess::new(context, caller, visibility)
            .deployed_models(proposed)
            .await?;
    }
    for view in replay.proposed_views.keys().filter(|it| replay.is_temporary(it)) {
        visibility.require(Action::Alter, Object::named(ObjectKind::View, view))?;
    }
    Ok(())
}
