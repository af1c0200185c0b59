//! Registered models and their aliases.

use std::collections::BTreeMap;

use covey_registry::registry::{self, AliasChange, MeaningCheck};
use covey_run_search::ValuePredicate;
use covey_run_search::filter::{self, Entity, MODELS, Name};
use covey_state::access::{Action, ObjectKind};
use serde_json::json;

use super::error::MlflowError;
use super::names::to_internal_name;
use super::registered::{RegisteredModel, note};
use super::reply::{MlflowResult, Reply};
use super::request::{Fields, MlflowRequest};
use super::run_json::millis;
use super::search::select;

/// The version tag for warnings about an alias move, because MLflow clients ignore the response.
const ALIAS_WARNING_TAG: &str = "covey.alias_warning";

/// The default and maximum page sizes.
const PAGE_DEFAULT: usize = 100;
const PAGE_MAX: usize = 1_000;
/// The alias that the newest version always has.
const LATEST: &str = "latest";
/// The reason recorded in the alias history.
const REASON: &str = "by an MLflow client";

/// Changes the notes on a model, or on one of its versions.
pub(super) async fn annotate(
    request: &MlflowRequest,
    model: &str,
    number: u64,
    set: BTreeMap<String, String>,
    remove: Vec<String>,
) -> Result<(), MlflowError> {
    if set.is_empty() && remove.is_empty() {
        return Ok(());
    }
    Ok(covey_tracking::update_notes(&request.context, &request.caller, (model, number), set, remove).await?)
}

/// The notes for the tags and the description of a request.
pub(super) fn parse_notes(fields: &Fields) -> Result<BTreeMap<String, String>, MlflowError> {
    let tags = fields.tags()?.into_iter();
    let mut notes: BTreeMap<String, String> = tags
        .map(|(key, value)| (format!("{}{key}", note::TAG), value))
        .collect();
    if let Some(description) = fields.optional_string("description")? {
        notes.insert(note::DESCRIPTION.to_owned(), description.to_owned());
    }
    Ok(notes)
}

pub(super) async fn respond(request: &MlflowRequest, name: &str) -> MlflowResult {
    let found = RegisteredModel::by_name(request, name).await?;
    Ok(Reply::new(&json!({"registered_model": found.to_json()})))
}

/// Rejects a name that would be ambiguous in a model URI.
pub(super) fn check_name(parameter: &str, name: &str) -> Result<(), MlflowError> {
    if name.contains(['/', ':', '@']) {
        Err(MlflowError::invalid(format!(
            "Invalid value \"{name}\" for parameter '{parameter}' supplied: a model name cannot contain '/', ':' or '@'"
        )))
    } else {
        Ok(())
    }
}

/// Finds a deleted or partially created model that a new model with this name would reuse. Fails if the name is taken.
pub(super) async fn find_reusable(
    request: &MlflowRequest,
    name: &str,
) -> Result<Option<RegisteredModel>, MlflowError> {
    let existing = registry::model(&request.context, &request.caller, &request.stored_model(name)).await;
    let existing = match existing.map_err(MlflowError::from) {
        Err(error) if error.is_not_found() => return Ok(None),
        existing => RegisteredModel::load(request, existing?).await?,
    };
    // A missing name note indicates an interrupted creation.
    let is_named = to_internal_name(name) == name || existing.note(0, note::NAME).is_some();
    if is_named && !existing.is_deleted() {
        return Err(MlflowError::already_exists(format!(
            "Registered Model (name={name}) already exists."
        )));
    }
    Ok(Some(existing))
}

pub(super) async fn create(request: MlflowRequest) -> MlflowResult {
    let fields = &request.fields;
    let name = fields.string("name")?;
    check_name("name", name)?;
    let context = &request.context;
    let caller = &request.caller;
    let internal_name = request.stored_model(name);
    let mut notes = parse_notes(fields)?;
    let mut remove = Vec::new();
    match find_reusable(&request, name).await? {
        Some(existing) => {
            // An interrupted rename may leave more notes than a deletion does.
            remove = existing.all_notes(0).into_keys().collect();
            notes.insert(
                note::FIRST_VERSION.to_owned(),
                existing.model.next_version.to_string(),
            );
            notes.insert(
                note::CREATED_AT.to_owned(),
                millis(context.clock.now()).to_string(),
            );
        }
        None => drop(registry::create_model(context, caller, &internal_name, "").await?),
    }
    if to_internal_name(name) != name {
        notes.insert(note::NAME.to_owned(), name.to_owned());
    }
    remove.retain(|name| !notes.contains_key(name));
    annotate(&request, &internal_name, 0, notes, remove).await?;
    respond(&request, name).await
}

pub(super) async fn get(request: MlflowRequest) -> MlflowResult {
    respond(&request, request.fields.string("name")?).await
}

pub(super) async fn update(request: MlflowRequest) -> MlflowResult {
    let found = RegisteredModel::by_name(&request, request.fields.string("name")?).await?;
    let description = request.fields.string_or_empty("description")?.to_owned();
    let set = BTreeMap::from([(note::DESCRIPTION.to_owned(), description)]);
    annotate(&request, &found.model.name, 0, set, Vec::new()).await?;
    respond(&request, found.name()).await
}

pub(super) async fn delete(request: MlflowRequest) -> MlflowResult {
    let found = RegisteredModel::by_name(&request, request.fields.string("name")?).await?;
    hide(&request, &found).await?;
    Ok(Reply::empty())
}

/// Hides a model and its versions, and removes its aliases. Fails if a deployment uses one.
pub(super) async fn hide(request: &MlflowRequest, found: &RegisteredModel) -> Result<(), MlflowError> {
    let model = &found.model;
    remove_aliases(request, found, |_| true).await?;
    let set = BTreeMap::from([
        (note::DELETED.to_owned(), "true".to_owned()),
        (note::FIRST_VERSION.to_owned(), model.next_version.to_string()),
    ]);
    let is_kept = |name: &String| set.contains_key(name) || name == note::NAME;
    let remove = found
        .all_notes(0)
        .into_keys()
        .filter(|name| !is_kept(name))
        .collect();
    mark_deleted(request, (&model.name, 0), set, remove).await
}

/// Like [`annotate`], for the notes that hide a model or a version. The audit log records a deletion.
pub(super) async fn mark_deleted(
    request: &MlflowRequest,
    target: (&str, u64),
    set: BTreeMap<String, String>,
    remove: Vec<String>,
) -> Result<(), MlflowError> {
    let caller = request.caller.for_operation(Action::Alter, "delete model");
    Ok(covey_tracking::update_notes(&request.context, &caller, target, set, remove).await?)
}

/// Removes the aliases of the selected versions. Nothing is changed if a deployment follows one of them.
pub(super) async fn remove_aliases(
    request: &MlflowRequest,
    found: &RegisteredModel,
    is_removed: impl Fn(u64) -> bool,
) -> Result<(), MlflowError> {
    let aliases = found.aliases.iter().filter(|(_, number)| is_removed(**number));
    let changes: Vec<AliasChange> = aliases
        .map(|(alias, _)| alias_change(found, alias, None))
        .collect();
    for change in &changes {
        registry::check_alias_unused(&request.context, &request.caller, change).await?;
    }
    for change in changes {
        registry::set_alias(&request.context, &request.caller, change).await?;
    }
    Ok(())
}

/// A change that points an alias at a version, or removes it.
pub(super) fn alias_change(found: &RegisteredModel, alias: &str, version: Option<u64>) -> AliasChange {
    AliasChange {
        model: found.model.name.clone(),
        alias: alias.to_owned(),
        version,
        expected: None,
        reason: REASON.to_owned(),
    }
}

/// Loads the project's models that the caller may describe and that could match these clauses.
pub(super) async fn candidates(
    request: &MlflowRequest,
    clauses: &[(Name, ValuePredicate)],
) -> Result<Vec<RegisteredModel>, MlflowError> {
    let name = clauses.iter().find_map(|(name, test)| match test {
        ValuePredicate::Is(wanted) if name.entity == Entity::Attribute && name.key == "name" => Some(wanted),
        _ => None,
    });
    let is_listed = |stored: &str| {
        request.owns(ObjectKind::Model, stored) && request.visibility.describes(ObjectKind::Model, stored)
    };
    if let Some(name) = name {
        if !is_listed(&request.stored_model(name)) {
            return Ok(Vec::new());
        }
        return match RegisteredModel::by_name(request, name).await {
            Ok(found) => Ok(vec![found]),
            Err(error) if error.is_not_found() => Ok(Vec::new()),
            Err(error) => Err(error),
        };
    }
    let mut found = Vec::new();
    let caller = request.caller.clone().for_listing();
    for (model, _) in registry::models(&request.context, &caller).await? {
        if !is_listed(&model.name) {
            continue;
        }
        let registered = RegisteredModel::load(request, model).await?;
        if !registered.is_deleted() {
            found.push(registered);
        }
    }
    Ok(found)
}

pub(super) async fn search(request: MlflowRequest) -> MlflowResult {
    let fields = &request.fields;
    let clauses =
        filter::parse_clauses(fields.string_or_empty("filter")?, &MODELS).map_err(MlflowError::invalid)?;
    let order = filter::parse_columns(&fields.strings("order_by")?, &MODELS).map_err(MlflowError::invalid)?;
    let page = (
        fields.count("max_results", PAGE_DEFAULT, PAGE_MAX)?,
        fields.string_or_empty("page_token")?,
    );
    let mut all = candidates(&request, &clauses).await?;
    all.sort_by(|one, other| one.name().cmp(other.name()));
    let (found, next) = select(all, &clauses, &order, page)?;
    Ok(Reply::page(
        "registered_models",
        found.iter().map(RegisteredModel::to_json),
        next,
    ))
}

pub(super) async fn latest_versions(request: MlflowRequest) -> MlflowResult {
    let found = RegisteredModel::by_name(&request, request.fields.string("name")?).await?;
    let latest = found.latest(&request.fields.strings("stages")?);
    let versions: Vec<_> = latest.iter().map(|version| version.json()).collect();
    Ok(Reply::new(&json!({"model_versions": versions})))
}

pub(super) async fn set_tag(request: MlflowRequest) -> MlflowResult {
    let found = RegisteredModel::by_name(&request, request.fields.string("name")?).await?;
    let key = request.fields.string("key")?;
    let value = request.fields.string_or_empty("value")?;
    let set = BTreeMap::from([(format!("{}{key}", note::TAG), value.to_owned())]);
    annotate(&request, &found.model.name, 0, set, Vec::new()).await?;
    Ok(Reply::empty())
}

pub(super) async fn delete_tag(request: MlflowRequest) -> MlflowResult {
    let found = RegisteredModel::by_name(&request, request.fields.string("name")?).await?;
    let key = format!("{}{}", note::TAG, request.fields.string("key")?);
    annotate(&request, &found.model.name, 0, BTreeMap::new(), vec![key]).await?;
    Ok(Reply::empty())
}

pub(super) async fn set_alias(request: MlflowRequest) -> MlflowResult {
    let found = RegisteredModel::by_name(&request, request.fields.string("name")?).await?;
    let alias = request.fields.string("alias")?;
    check_alias(alias)?;
    let number = super::versions::number(&request.fields)?;
    let internal_name = to_internal_name(alias);
    let version = found.version(number)?.version.number;
    if internal_name != alias {
        let set = BTreeMap::from([(format!("{}{internal_name}", note::ALIAS), alias.to_owned())]);
        annotate(&request, &found.model.name, 0, set, Vec::new()).await?;
    }
    let change = alias_change(&found, &internal_name, Some(version));
    let check = MeaningCheck::Declared;
    let warnings = registry::check_alias_meaning(&request.context, &request.caller, &change, check).await?;
    registry::set_alias(&request.context, &request.caller, change).await?;
    if !warnings.is_empty() {
        let set = BTreeMap::from([(format!("{}{ALIAS_WARNING_TAG}", note::TAG), warnings.join(". "))]);
        annotate(&request, &found.model.name, version, set, Vec::new()).await?;
    }
    Ok(Reply::empty())
}

/// Rejects aliases that clients would misinterpret.
fn check_alias(alias: &str) -> Result<(), MlflowError> {
    let is_version = alias
        .strip_prefix(['v', 'V'])
        .is_some_and(|rest| !rest.is_empty() && rest.bytes().all(|digit| digit.is_ascii_digit()));
    let is_plain = alias
        .chars()
        .all(|letter| letter.is_alphanumeric() || "_-".contains(letter));
    let reason = match alias {
        _ if alias.eq_ignore_ascii_case(LATEST) => "'latest' alias name (case insensitive) is reserved.",
        _ if is_version => "Version alias name is reserved: it looks like a version number.",
        _ if !is_plain => "Names may only contain alphanumerics, underscores (_), and dashes (-).",
        _ => return Ok(()),
    };
    Err(MlflowError::invalid(format!(
        "Invalid alias name: '{alias}'. {reason}"
    )))
}

pub(super) async fn delete_alias(request: MlflowRequest) -> MlflowResult {
    let found = RegisteredModel::by_name(&request, request.fields.string("name")?).await?;
    let alias = to_internal_name(request.fields.string("alias")?);
    // As in MLflow, deleting a missing alias succeeds.
    if found.aliases.contains_key(&alias) {
        let change = alias_change(&found, &alias, None);
        registry::check_alias_unused(&request.context, &request.caller, &change).await?;
        registry::set_alias(&request.context, &request.caller, change).await?;
    }
    Ok(Reply::empty())
}

pub(super) async fn by_alias(request: MlflowRequest) -> MlflowResult {
    let found = RegisteredModel::by_name(&request, request.fields.string("name")?).await?;
    let alias = request.fields.string("alias")?;
    let number = if alias.eq_ignore_ascii_case(LATEST) {
        found.versions.last().map(|newest| newest.number)
    } else {
        found.aliases.get(&to_internal_name(alias)).copied()
    };
    let number =
        number.ok_or_else(|| MlflowError::invalid(format!("Registered model alias {alias} not found.")))?;
    Ok(Reply::new(
        &json!({"model_version": found.version(number)?.json()}),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_cannot_look_like_a_version() {
        for valid in ["champion", "Champion_2", "v", "v1a", "x1"] {
            assert!(check_alias(valid).is_ok(), "{valid}");
        }
        for invalid in ["latest", "Latest", "v1", "V22", "a b", "a/b"] {
            assert!(check_alias(invalid).is_err(), "{invalid}");
        }
    }
}
