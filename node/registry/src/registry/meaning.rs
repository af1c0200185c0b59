//! Keeps a version whose `prediction` means something else from taking over unnoticed.
//!
//! Invariant: a comparison that can only warn never fails a move, so an alias can always leave a version whose files are lost.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::registry::VersionSpec;
use covey_state::registry::typed::Score;
use covey_state::serving::deployment::{DeploymentRecord, Target};
use covey_state::{Key, Record, Rejection};
use futures::future::BoxFuture;

use super::{AliasChange, alias, get, load, model, version};

/// The maximum time for reading model files in a comparison that can only warn.
const ADVISORY_TIMEOUT: Duration = Duration::from_secs(5);
/// Such a comparison also takes at most this fraction of the caller's remaining time.
const ADVISORY_SHARE: f64 = 0.25;

/// Which changes of meaning reject an alias move. The others are warnings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MeaningCheck {
    /// None, because the move is forced.
    Forced,
    /// Those that reach a deployment, if the user declared the meaning of either version.
    Declared,
    /// All.
    Strict,
}

/// Checks how an alias move would change the meaning of `prediction`, and returns the warnings.
pub fn check_alias_meaning<'a>(
    context: &'a Context,
    caller: &'a Caller,
    change: &'a AliasChange,
    check: MeaningCheck,
) -> BoxFuture<'a, Result<Vec<String>, Failure>> {
    Box::pin(async move {
        let Some(number) = change.version else {
            return Ok(Vec::new());
        };
        match version(context, caller, &change.model, number).await {
            Ok(next) => {
                check_takeover(context, caller, &change.model, &change.alias, &next.spec, check).await
            }
            // The move itself reports what is missing.
            Err(Failure::NotFound { .. }) => Ok(Vec::new()),
            Err(failure) => Err(failure),
        }
    })
}

/// The warning about the last move of a served alias, if it was to version `number` and changed the meaning.
pub fn moved_alias_warning<'a>(
    context: &'a Context,
    caller: &'a Caller,
    model: &'a str,
    name: &'a str,
    number: u64,
) -> BoxFuture<'a, Option<String>> {
    Box::pin(async move {
        if followers(context, model, name).is_empty() {
            return None;
        }
        let key = Key::Alias(model.to_owned(), name.to_owned());
        let previous = match get(context, caller, model, key).await {
            Ok(Some(Record::AliasMove(last))) if last.version == Some(number) => last.previous?,
            _ => return None,
        };
        let current = version(context, caller, model, previous).await.ok()?;
        let next = version(context, caller, model, number).await.ok()?;
        let change = advisory_change(context, caller, model, &current.spec, &next.spec).await?;
        Some(warning(name, previous, &change))
    })
}

/// Like [`check_alias_meaning`], for a version that may not be registered yet.
pub(crate) async fn check_takeover(
    context: &Context,
    caller: &Caller,
    model: &str,
    name: &str,
    next: &VersionSpec,
    check: MeaningCheck,
) -> Result<Vec<String>, Failure> {
    let mut warnings = Vec::new();
    for (number, deployment) in replaced_versions(context, caller, model, name).await? {
        let current = match version(context, caller, model, number).await {
            Err(Failure::NotFound { .. }) => continue,
            found => found?.spec,
        };
        let is_recorded = current.typed.is_some() && next.typed.is_some();
        let is_declared = is_recorded && (declares_score(&current) || declares_score(next));
        let is_binding = match check {
            MeaningCheck::Forced => false,
            MeaningCheck::Declared => is_declared && deployment.is_some(),
            MeaningCheck::Strict => true,
        };
        if is_binding {
            if let Some(change) = change(context, model, &current, next).await? {
                return Err(rejection(format!("{model}@{name}"), deployment, number, &change));
            }
        } else if is_recorded || deployment.is_some() {
            let found = advisory_change(context, caller, model, &current, next).await;
            warnings.extend(found.map(|change| warning(name, number, &change)));
        }
    }
    Ok(warnings)
}

/// Adds a warning to a new version if its `prediction` means something else than that of the model's newest version.
pub(crate) async fn warn_of_change(context: &Context, caller: &Caller, name: &str, next: &mut VersionSpec) {
    let compared = async {
        let newest = model(context, caller, name).await?.newest_version();
        let current = version(context, caller, name, newest).await?;
        let change = change(context, name, &current.spec, next).await?;
        Ok::<_, Failure>(change.map(|change| format!("compared with version {newest}, {change}")))
    };
    // A first version has nothing to be compared with.
    if let (Ok(Some(warning)), Some(typed)) = (compared.await, &mut next.typed) {
        typed.warnings.push(warning);
    }
}

fn declares_score(spec: &VersionSpec) -> bool {
    spec.typed
        .as_ref()
        .is_some_and(|it| it.is_score_declared == Some(true))
}

fn warning(alias: &str, previous: u64, change: &str) -> String {
    format!(
        "alias `{alias}` leaves version {previous}, and in the new version {change}; check the callers that read it"
    )
}

fn rejection(name: String, deployment: Option<String>, number: u64, change: &str) -> Failure {
    let served = deployment
        .map(|it| format!("served by deployment `{it}` "))
        .unwrap_or_default();
    let hint = "set `score` or `classes` when you register it; or register it without the alias, and move that with `force` \
                once its callers expect the change";
    Failure::Rejected(Rejection::WrongState {
        kind: "alias".to_owned(),
        name,
        state: format!("{served}at version {number}, and in the new version {change}"),
        hint: hint.to_owned(),
    })
}

/// The versions that a move of the alias replaces, each with a deployment that serves it, if there is one.
async fn replaced_versions(
    context: &Context,
    caller: &Caller,
    model: &str,
    name: &str,
) -> Result<BTreeMap<u64, Option<String>>, Failure> {
    let aliased = alias(context, caller, model, name).await?;
    let mut replaced = BTreeMap::new();
    for (deployment, stable) in followers(context, model, name) {
        if let Some(number) = stable.or(aliased) {
            replaced.entry(number).or_insert(Some(deployment));
        }
    }
    if replaced.is_empty() {
        replaced.extend(aliased.map(|number| (number, None)));
    }
    Ok(replaced)
}

/// Like [`change`], but `None` if the versions cannot be compared in time.
async fn advisory_change(
    context: &Context,
    caller: &Caller,
    model: &str,
    current: &VersionSpec,
    next: &VersionSpec,
) -> Option<String> {
    let limit = caller.remaining().mul_f64(ADVISORY_SHARE).min(ADVISORY_TIMEOUT);
    let compared = tokio::time::timeout(limit, change(context, model, current, next)).await;
    compared.ok()?.ok()?
}

/// How `next` is known to change the meaning.
async fn change(
    context: &Context,
    model: &str,
    current: &VersionSpec,
    next: &VersionSpec,
) -> Result<Option<String>, Failure> {
    let before = score(context, model, current).await?;
    let after = score(context, model, next).await?;
    Ok(before
        .zip(after)
        .and_then(|(before, after)| before.change_to(&after)))
}

/// The recorded score of a version, or that of its model file; `None` if it cannot be served.
async fn score(context: &Context, model: &str, spec: &VersionSpec) -> Result<Option<Score>, Failure> {
    if let Some(typed) = &spec.typed {
        return Ok(Some(typed.score.clone()));
    }
    let Some(file) = spec.artifacts.first() else {
        return Ok(None);
    };
    let name = format!("the score of model file {}", file.digest);
    // A rollback must not wait for the loading of the version that it withdraws.
    match load::read_in(context, &context.background.reserved(), &name, model, spec).await {
        Ok(scorer) => Ok(Some(scorer.score())),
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
