//! Transfers objects to another owner.
//!
//! Invariants: every object is checked before the first one is transferred; the new owner is the caller, or an identity whose
//! permissions the caller could obtain anyway.

use std::collections::BTreeSet;

use covey_auth::Visibility;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::catalog_sync::wait_for_propagation;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::owners::TRANSFER_HINT;
use covey_state::access::project::SEPARATOR;
use covey_state::access::{Action, Method, Object, ObjectKind, OwnerCommand, Principal, WorkKind, WorkOwner};
use covey_state::machine::validation::{abbreviate, wrong_state};
use covey_state::{ClusterFeature, Command, GroupId, Rejection, RequestId};
use futures::future::BoxFuture;
use uuid::Uuid;

use super::{OwnerFilter, OwnerName, Work, describe_all};

/// Transfers the objects that a request selects, and returns them with their new owner.
pub fn transfer<'a>(
    context: &'a Context,
    caller: &'a Caller,
    visibility: &'a Visibility,
    request: v1::TransferOwnerRequest,
) -> BoxFuture<'a, Result<Vec<v1::OwnedObject>, Failure>> {
    Box::pin(async move {
        let all = Work::all(context, caller).await?;
        check_cluster(context)?;
        let selected = select(all, visibility, &request)?;
        let to = new_owner(context, caller, visibility, &request.to_owner)?;
        for work in &selected {
            let checked = check_transfer(context, caller, visibility, work, &to).await;
            checked.map_err(|failure| naming(work, failure))?;
        }
        let mut transferred = Vec::new();
        for work in &selected {
            if request.dry_run || commit(context, caller, work, &to).await? {
                transferred.push(work.with_owner(&to));
            }
        }
        // The old owner's token may be revoked next, on any node.
        propagate(context, caller).await?;
        Ok(describe_all(context, caller, visibility, &transferred).await)
    })
}

/// Checks that the caller may change an object, and that `to` has the permissions that it needs.
pub(super) async fn check_transfer(
    context: &Context,
    caller: &Caller,
    visibility: &Visibility,
    work: &Work,
    to: &WorkOwner,
) -> Result<(), Failure> {
    visibility.require_each(&work.change_permissions(context))?;
    covey_auth::work::check_role(context, Some(to), work.program())?;
    let next = work.with_owner(to);
    next.check(context, caller).await
}

/// Waits until the catalog of every responsive node has the committed transfers.
pub(super) async fn propagate(context: &Context, caller: &Caller) -> Result<(), Failure> {
    let index = context.groups.sync_catalog(caller).await?.index;
    wait_for_propagation(context, caller, |catalog: &ControlState| catalog.index >= index).await?;
    Ok(())
}

fn check_cluster(context: &Context) -> Result<(), Failure> {
    let catalog = context.control.current();
    let (state, hint) = if catalog.version().lacks(ClusterFeature::Owners) {
        (
            "too old for owners",
            "finish the upgrade with `covey upgrade finalize`",
        )
    } else if !context.checks_owners() {
        (
            "running without authentication",
            "owners apply after `covey auth enable`",
        )
    } else {
        return Ok(());
    };
    let name = catalog
        .cluster
        .as_ref()
        .map_or("", |cluster| cluster.name.as_str());
    Err(wrong_state("cluster", name, state, hint).into())
}

/// The objects to transfer. One that the caller may not describe is not found.
fn select(
    mut all: Vec<Work>,
    visibility: &Visibility,
    request: &v1::TransferOwnerRequest,
) -> Result<Vec<Work>, Failure> {
    let filter = OwnerFilter::new("from_owner", &request.from_owner, request.ownerless)?;
    if (filter == OwnerFilter::Any) == request.objects.is_empty() {
        return Err(Failure::invalid(
            "objects",
            "set exactly one of `objects`, `from_owner` and `ownerless`",
        ));
    }
    all.retain(|work| work.is_visible(visibility));
    if request.objects.is_empty() {
        all.retain(|work| filter.matches(work) && (request.all_projects || work.is_in_scope(visibility)));
        return Ok(all);
    }
    let mut named: BTreeSet<&str> = request.objects.iter().map(String::as_str).collect();
    all.retain(|work| named.remove(work.subject().as_str()));
    named
        .first()
        .map_or(Ok(all), |object| Err(unknown_object(object)))
}

fn unknown_object(object: &str) -> Failure {
    let Some((kind, name)) = object.split_once('/') else {
        let reason = format!(
            "`{}` must be KIND/NAME, such as `pipeline/nightly`",
            abbreviate(object)
        );
        return Failure::invalid("objects", reason);
    };
    match abbreviate(kind).parse::<WorkKind>() {
        Ok(WorkKind::Job) => Failure::not_found("unfinished job", name),
        Ok(kind) => Failure::not_found(kind.name(), name),
        Err(reason) => Failure::invalid("objects", reason),
    }
}

/// The owner that `text` names, if the caller may give work to it. An empty string names the caller.
pub(super) fn new_owner(
    context: &Context,
    caller: &Caller,
    visibility: &Visibility,
    text: &str,
) -> Result<WorkOwner, Failure> {
    let catalog = context.control.current();
    let own = caller.work_owner(&catalog);
    let owner = match own {
        Some(own) if text.is_empty() || text == WorkOwner::label(Some(&own)) => own,
        Some(_) | None => match OwnerName::parse("to_owner", text)? {
            OwnerName::Token(name) => {
                let token = visibility.delegable_token(name, catalog.access.token_named(name));
                WorkOwner::of_token(
                    token.map_err(|failure| suggest_token(&catalog, visibility, name, failure))?,
                )
            }
            OwnerName::User(name) => user(visibility, name)?,
        },
    };
    let Some(token) = catalog.access.token_of(&owner) else {
        return Ok(owner);
    };
    let problem = match token.ended(context.clock.now()) {
        Some((_, end)) => end.name(),
        None if token.spec.job.is_some() => "a job token",
        None if token.spec.once => "single-use",
        None => return Ok(owner),
    };
    let reason = format!("token `{}` is {problem}; choose another owner", owner.name());
    Err(Failure::invalid("to_owner", reason))
}

/// Replaces a failure if the name lacks only the qualifier of a token that the caller may choose.
fn suggest_token(catalog: &ControlState, visibility: &Visibility, name: &str, failure: Failure) -> Failure {
    let project = visibility.scope().project();
    let qualified = format!("{project}{SEPARATOR}{name}");
    match catalog.access.token_named(&qualified) {
        Some(token) if visibility.delegable_token(&qualified, Some(token)).is_ok() => Failure::invalid(
            "to_owner",
            format!("`token:{name}` lacks its project; use `token:{qualified}`"),
        ),
        Some(_) | None => failure,
    }
}

/// Another user. Its groups are unknown, and it may have roles in any project.
fn user(visibility: &Visibility, name: &str) -> Result<WorkOwner, Failure> {
    visibility.require(Action::Alter, Object::all(ObjectKind::Access))?;
    let principal = Principal {
        name: name.to_owned(),
        // Bindings apply equally to certificates and JWTs.
        method: Method::Jwt,
        groups: BTreeSet::new(),
        role: None,
        project: None,
    };
    let is_bound = visibility.rules().roles_of(&principal).next().is_some();
    if is_bound && let Some(owner) = WorkOwner::of(&principal) {
        return Ok(owner);
    }
    let reason = format!(
        "no role binding names `user:{}`; a user whose roles come from groups must run the transfer",
        abbreviate(name)
    );
    Err(Failure::invalid("to_owner", reason))
}

/// Adds the object to a denial.
fn naming(work: &Work, failure: Failure) -> Failure {
    let Failure::Denied { reason } = &failure else {
        return failure;
    };
    let kind = work.kind();
    let name = work.name();
    let reason = reason.trim_end_matches(TRANSFER_HINT);
    Failure::Denied {
        reason: format!("nothing was transferred, because of {kind} `{name}`: {reason}"),
    }
}

/// Stores the new owner. Returns false if the object has been removed, or is a job that has finished.
pub(super) async fn commit(
    context: &Context,
    caller: &Caller,
    work: &Work,
    to: &WorkOwner,
) -> Result<bool, Failure> {
    // A retry selects fewer objects, so numbered parts would get the cached responses of others. The commands are idempotent.
    let propose = |group: GroupId, command: OwnerCommand| {
        let id = RequestId::Unique(Uuid::new_v4().as_u128(), 0);
        context.groups.propose(caller, group, id, Command::Owner(command))
    };
    // The tokens come first, because a retry does not select a transferred job.
    if matches!(work, Work::Job(job) if job.spec.run.is_some()) {
        propose(
            GroupId::CONTROL,
            OwnerCommand::TransferTokens(work.name().to_owned(), to.clone()),
        )
        .await?;
    }
    let command = OwnerCommand::Transfer {
        kind: work.kind(),
        name: work.name().to_owned(),
        from: work.owner().cloned(),
        to: to.clone(),
    };
    match propose(work.group(context), command).await {
        Ok(_) => Ok(true),
        Err(Failure::Rejected(Rejection::NotFound { kind, .. } | Rejection::WrongState { kind, .. }))
            if kind == work.kind().name() =>
        {
            Ok(false)
        }
        Err(failure) => Err(failure),
    }
}
