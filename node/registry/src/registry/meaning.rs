//! Keeps a version whose `prediction` means something else from taking over unnoticed.

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Rejection;
use covey_state::registry::{ModelVersion, VersionSpec};
use covey_state::serving::deployment::{DeploymentRecord, Target};

use super::{AliasChange, alias, load, model, version};

/// Rejects an alias move that changes the meaning of a deployment's `prediction`.
pub async fn check_alias_meaning(
    context: &Context,
    caller: &Caller,
    change: &AliasChange,
) -> Result<(), Failure> {
    let (model, name) = (change.model.as_str(), change.alias.as_str());
    let Some(number) = change
        .version
        .filter(|_| !followers(context, model, name).is_empty())
    else {
        return Ok(());
    };
    let next = version(context, caller, model, number).await?;
    check_takeover(context, caller, model, name, &next.spec).await
}

/// Like [`check_alias_meaning`], for a version that may not be registered yet.
pub(crate) async fn check_takeover(
    context: &Context,
    caller: &Caller,
    model: &str,
    name: &str,
    next: &VersionSpec,
) -> Result<(), Failure> {
    if next.typed.is_none() {
        return Ok(());
    }
    for (deployment, stable) in followers(context, model, name) {
        let number = match stable {
            None => alias(context, caller, model, name).await?,
            stable => stable,
        };
        let Some(number) = number else { continue };
        let current = version(context, caller, model, number).await?;
        if let Some(change) = change(context, &current, next).await? {
            return Err(Failure::Rejected(Rejection::WrongState {
                kind: "alias".to_owned(),
                name: format!("{model}@{name}"),
                state: format!("served by deployment `{deployment}` at version {number}, and in the new version {change}"),
                hint: "set `score` or `classes` when you register it, or move the alias with `force` once its callers expect the change"
                    .to_owned(),
            }));
        }
    }
    Ok(())
}

/// Adds a warning to a new version if its `prediction` means something else than that of the model's newest version.
pub(crate) async fn warn_of_change(context: &Context, caller: &Caller, name: &str, next: &mut VersionSpec) {
    let compared = async {
        let newest = model(context, caller, name).await?.newest_version();
        let change = change(context, &version(context, caller, name, newest).await?, next).await?;
        Ok::<_, Failure>(change.map(|change| format!("compared with version {newest}, {change}")))
    };
    // A first version has nothing to be compared with.
    if let (Ok(Some(warning)), Some(typed)) = (compared.await, &mut next.typed) {
        typed.warnings.push(warning);
    }
}

/// How `next` is known to change the meaning. Only a version with a typed signature states its own.
async fn change(
    context: &Context,
    current: &ModelVersion,
    next: &VersionSpec,
) -> Result<Option<String>, Failure> {
    let Some(typed) = &next.typed else {
        return Ok(None);
    };
    if let Some(own) = &current.spec.typed {
        return Ok(own.score.change_to(&typed.score));
    }
    let name = format!("version {} of model `{}`", current.number, current.model);
    match load::read_unmasked(context, &name, &current.model, &current.spec).await {
        Ok(scorer) => Ok(scorer.score().change_to(&typed.score)),
        // A version that cannot be served has no callers.
        Err(Failure::Invalid { .. }) => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// The deployments that follow an alias, each with the version that a rollout or rollback has it serve instead.
fn followers(context: &Context, model: &str, alias: &str) -> Vec<(String, Option<u64>)> {
    let catalog = context.control.current();
    let following = catalog
        .deployments
        .values()
        .filter(|it| it.spec.follows(model, alias));
    let stable = |record: &DeploymentRecord| match record.effective_spec().target {
        Target::Version(number)
            if record.spec.model == model && record.spec.target != Target::Version(number) =>
        {
            Some(number)
        }
        _ => None,
    };
    following.map(|it| (it.spec.name.clone(), stable(it))).collect()
}
