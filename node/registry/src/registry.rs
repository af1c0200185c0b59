//! The model registry. A model, its versions and its aliases are stored in the group to which the model's name belongs.

mod check;
pub mod external;
mod load;
mod masked;
pub(crate) mod meaning;
mod pin;
mod protection;
pub mod reference;
pub mod report;

use std::collections::BTreeMap;

pub use check::{check_algorithm, check_cluster, check_vectors};
pub(crate) use check::{check_format, check_typed};
use covey_cluster::Consistency;
use covey_ml::ReferenceProfile;
use covey_ml::feature::{FeatureKind as MlKind, FeatureSpec};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::machine::output::CommandOutput;
use covey_state::registry::{AliasMove, Model, ModelVersion, SignatureField, VersionSpec};
use covey_state::value::FeatureKind;
use covey_state::{ClusterFeature, Command, Key, Record, Rejection, RequestId, Timestamp};
use futures::future::BoxFuture;
pub use load::{Loaded, load, read as read_model};
pub(crate) use masked::features as masked_inputs;
pub use meaning::{MeaningCheck, check_alias_meaning, moved_alias_warning};
pub(crate) use pin::pin;
pub use protection::{protect, publish_protection};

/// A change of an alias, with its precondition.
#[derive(Debug, Clone)]
pub struct AliasChange {
    pub model: String,
    pub alias: String,
    /// The new version; `None` deletes the alias.
    pub version: Option<u64>,
    /// The required current version: `Some(None)` means that the alias must not exist, `None` that any state is accepted.
    pub expected: Option<Option<u64>>,
    /// The reason for the change, for display.
    pub reason: String,
}

/// Registers a model. An existing model is not changed.
pub async fn create_model(
    context: &Context,
    caller: &Caller,
    name: &str,
    description: &str,
) -> Result<Model, Failure> {
    create_model_with_id(context, caller, caller.next_request_id(), name, description).await
}

/// Registers a model with a given request id.
pub async fn create_model_with_id(
    context: &Context,
    caller: &Caller,
    id: RequestId,
    name: &str,
    description: &str,
) -> Result<Model, Failure> {
    if let Ok(model) = model(context, caller, name).await {
        return Ok(model);
    }
    let command = Command::CreateModel {
        name: name.to_owned(),
        description: description.to_owned(),
    };
    let groups = &context.groups;
    groups
        .propose(caller, groups.group_of_name(name), id, command)
        .await?;
    model(context, caller, name).await
}

/// The model with this name.
pub async fn model(context: &Context, caller: &Caller, name: &str) -> Result<Model, Failure> {
    match get(context, caller, name, Key::Model(name.to_owned())).await? {
        Some(Record::Model(model)) => Ok(model),
        _ => Err(Failure::not_found("model", name)),
    }
}

/// The version that each alias of a model points to.
pub type Aliases = BTreeMap<String, u64>;

/// Every model with its aliases.
pub fn models<'a>(
    context: &'a Context,
    caller: &'a Caller,
) -> BoxFuture<'a, Result<Vec<(Model, Aliases)>, Failure>> {
    Box::pin(async move {
        let from = Key::Model(String::new());
        let records = context.groups.list(caller, from).await?;
        let mut listed = Vec::new();
        for (_, record) in records {
            if let Record::Model(model) = record {
                let aliases = aliases(context, caller, &model.name).await?;
                listed.push((model, aliases));
            }
        }
        listed.sort_by(|(a, _), (b, _)| a.name.cmp(&b.name));
        Ok(listed)
    })
}

/// The aliases of a model and the versions they point to.
pub async fn aliases(
    context: &Context,
    caller: &Caller,
    model: &str,
) -> Result<BTreeMap<String, u64>, Failure> {
    let from = Key::Alias(model.to_owned(), String::new());
    let records = context.groups.list(caller, from).await?;
    let targets = records
        .into_iter()
        .filter_map(|(key, record)| match (key, record) {
            (Key::Alias(_, alias), Record::AliasMove(last)) => last.version.map(|version| (alias, version)),
            _ => None,
        });
    Ok(targets.collect())
}

/// Registers a version after checking it completely. Repeating the request with the same `id` returns the same version number.
pub async fn create_version(
    context: &Context,
    caller: &Caller,
    id: RequestId,
    model: &str,
    mut spec: VersionSpec,
) -> Result<ModelVersion, Failure> {
    check::files(context, model, &mut spec).await?;
    pin(context, caller, &mut spec).await?;
    if context.control.current().version().lacks(ClusterFeature::Lineage) {
        spec.lineage.training = None;
    }
    check::service(context, &spec)?;
    register(context, caller, id, (model, spec)).await
}

/// Registers a version that the caller has checked.
pub fn register<'a>(
    context: &'a Context,
    caller: &'a Caller,
    id: RequestId,
    (model, mut spec): (&'a str, VersionSpec),
) -> BoxFuture<'a, Result<ModelVersion, Failure>> {
    let cluster = context.control.current().version();
    if cluster.lacks(ClusterFeature::DeclaredScores)
        && let Some(typed) = &mut spec.typed
    {
        typed.is_score_declared = None;
    }
    let commit = Box::pin(async move {
        crate::readers::check_registration(context, caller, model, &spec).await?;
        let group = context.groups.group_of_name(model);
        let command = Command::CreateVersion {
            model: model.to_owned(),
            spec,
        };
        match context.groups.propose(caller, group, id, command).await?.response {
            CommandOutput::Number(number) => version(context, caller, model, number).await,
            other => Err(Failure::internal(
                "registering a version",
                format!("unexpected response {other:?}"),
            )),
        }
    });
    crate::readers::exclusively(context, caller, model, commit)
}

/// A version by its number.
pub fn version<'a>(
    context: &'a Context,
    caller: &'a Caller,
    model: &'a str,
    number: u64,
) -> BoxFuture<'a, Result<ModelVersion, Failure>> {
    Box::pin(async move {
        match get(
            context,
            caller,
            model,
            Key::ModelVersion(model.to_owned(), number),
        )
        .await?
        {
            Some(Record::ModelVersion(version)) => Ok(*version),
            _ => Err(Failure::not_found("model version", format!("{model}@{number}"))),
        }
    })
}

/// All versions of a model, oldest first.
pub async fn versions(context: &Context, caller: &Caller, model: &str) -> Result<Vec<ModelVersion>, Failure> {
    let from = Key::ModelVersion(model.to_owned(), 0);
    let records = context.groups.list(caller, from).await?;
    let versions = records.into_iter().filter_map(|(_, record)| match record {
        Record::ModelVersion(version) => Some(*version),
        _ => None,
    });
    Ok(versions.collect())
}

/// The number of the version to which an alias points; `None` if the alias does not exist.
pub fn alias<'a>(
    context: &'a Context,
    caller: &'a Caller,
    model: &'a str,
    alias: &'a str,
) -> BoxFuture<'a, Result<Option<u64>, Failure>> {
    Box::pin(async move {
        match get(
            context,
            caller,
            model,
            Key::Alias(model.to_owned(), alias.to_owned()),
        )
        .await?
        {
            Some(Record::AliasMove(last)) => Ok(last.version),
            _ => Ok(None),
        }
    })
}

/// The version to which an alias points.
pub async fn by_alias(
    context: &Context,
    caller: &Caller,
    model: &str,
    name: &str,
) -> Result<ModelVersion, Failure> {
    match alias(context, caller, model, name).await? {
        Some(number) => version(context, caller, model, number).await,
        None => Err(Failure::not_found("alias", format!("{model}@{name}"))),
    }
}

/// Rejects deleting an alias that deployments serve. The error lists those deployments.
pub async fn check_alias_unused(
    context: &Context,
    caller: &Caller,
    change: &AliasChange,
) -> Result<(), Failure> {
    let AliasChange {
        model, alias: name, ..
    } = change;
    let deletes_nothing = change.version.is_some() || alias(context, caller, model, name).await?.is_none();
    let catalog = context.control.current();
    let served = catalog.deployments.values().map(|record| &record.spec);
    let served = served.filter(|spec| spec.follows(model, name));
    let users: Vec<String> = served.map(|spec| format!("`{}`", spec.name)).collect();
    if deletes_nothing || users.is_empty() {
        return Ok(());
    }
    Err(Failure::Rejected(Rejection::WrongState {
        kind: "alias".to_owned(),
        name: format!("{model}@{name}"),
        state: format!("served by deployment {}", users.join(", ")),
        hint: "point it to another version or remove the deployment first, or use force: its replicas then keep the version \
               that they have"
            .to_owned(),
    }))
}

/// Changes an alias if its precondition holds.
pub async fn set_alias(context: &Context, caller: &Caller, change: AliasChange) -> Result<(), Failure> {
    set_alias_with_id(context, caller, caller.next_request_id(), change).await
}

/// Changes an alias with a given request id, so that a retry changes nothing.
pub fn set_alias_with_id<'a>(
    context: &'a Context,
    caller: &'a Caller,
    id: RequestId,
    change: AliasChange,
) -> BoxFuture<'a, Result<(), Failure>> {
    Box::pin(async move {
        protection::check_move(context, caller, &change).await?;
        let model = change.model.clone();
        let commit = commit_alias(context, caller, id, change);
        crate::readers::exclusively(context, caller, &model, commit).await
    })
}

fn commit_alias<'a>(
    context: &'a Context,
    caller: &'a Caller,
    id: RequestId,
    change: AliasChange,
) -> BoxFuture<'a, Result<(), Failure>> {
    Box::pin(async move {
        if let Some(number) = change.version {
            crate::readers::check_alias_move(context, caller, &change.model, &change.alias, number).await?;
        }
        let group = context.groups.group_of_name(&change.model);
        let AliasChange {
            model,
            alias,
            version,
            expected,
            reason,
        } = change;
        let command = Command::SetAlias {
            model,
            alias,
            version,
            expected,
            reason,
        };
        context
            .groups
            .propose(caller, group, id, command)
            .await
            .map(|_| ())
    })
}

/// All moves of an alias, oldest first.
pub fn alias_history<'a>(
    context: &'a Context,
    caller: &'a Caller,
    model: &'a str,
    alias: &'a str,
) -> BoxFuture<'a, Result<Vec<AliasMove>, Failure>> {
    Box::pin(async move {
        let from = Key::AliasMove(model.to_owned(), alias.to_owned(), 0);
        let records = context.groups.list(caller, from).await?;
        let moves = records
            .into_iter()
            .filter_map(|(key, record)| match (key, record) {
                (Key::AliasMove(_, name, _), Record::AliasMove(moved)) if name == alias => Some(moved),
                _ => None,
            });
        Ok(moves.collect())
    })
}

/// The move of an alias that determined its version at a given time; `None` if the alias did not exist then.
pub fn effective_move(moves: Vec<AliasMove>, at: Timestamp) -> Option<AliasMove> {
    let last = moves.into_iter().rfind(|moved| moved.at <= at)?;
    last.version.is_some().then_some(last)
}

async fn get(context: &Context, caller: &Caller, model: &str, key: Key) -> Result<Option<Record>, Failure> {
    let group = context.groups.group_of_name(model);
    context
        .groups
        .get(caller, group, key, Consistency::Linearizable)
        .await
}

/// The reference profile of a version, if it has one.
pub async fn profile(context: &Context, version: &ModelVersion) -> Result<Option<ReferenceProfile>, Failure> {
    profile_of(context, &version.spec).await
}

async fn profile_of(context: &Context, spec: &VersionSpec) -> Result<Option<ReferenceProfile>, Failure> {
    let Some(digest) = spec.profile else {
        return Ok(None);
    };
    let artifact = spec.artifacts.iter().find(|artifact| artifact.digest == digest);
    let artifact = artifact.ok_or_else(|| Failure::not_found("artifact", "profile"))?;
    let bytes = context.artifacts.load(artifact).await?;
    let profile = serde_json::from_slice(&bytes);
    profile
        .map(Some)
        .map_err(|error| Failure::invalid("profile", error.to_string()))
}

/// The inputs of a model as a version declares them.
pub fn signature(features: &[FeatureSpec]) -> Vec<SignatureField> {
    let field = |feature: &FeatureSpec| SignatureField {
        name: feature.name.clone(),
        kind: match feature.kind {
            MlKind::Numeric => FeatureKind::Numeric,
            MlKind::Categorical => FeatureKind::Categorical,
        },
    };
    features.iter().map(field).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alias_at_a_time_is_its_latest_earlier_move() {
        let moved = |at, version| AliasMove {
            version,
            previous: None,
            at: Timestamp::from_micros(at),
            by: "ada".to_owned(),
            reason: String::new(),
        };
        let moves = vec![
            moved(10, Some(1)),
            moved(20, Some(2)),
            moved(30, None),
            moved(40, Some(2)),
        ];
        let at =
            |at| effective_move(moves.clone(), Timestamp::from_micros(at)).and_then(|moved| moved.version);
        assert_eq!(
            [9, 10, 19, 20, 29, 30, 40].map(at),
            [None, Some(1), Some(1), Some(2), Some(2), None, Some(2)]
        );
    }
}
