//! Renames a registered model.
//!
//! Covey's names never change, because deployments, pipelines and the audit trail refer to them. So the versions are registered again under
//! the new name, with their numbers, notes and aliases, and the old model is hidden as a deleted one is. No file is copied.
//! Invariant: the old model stays visible until the new one is complete. The new one is hidden during the copy, and retrying an
//! interrupted request resumes it.

use std::collections::BTreeMap;

use covey_registry::registry;
use covey_state::access::Action;
use covey_state::registry::ModelVersion;

use super::error::MlflowError;
use super::models::{alias_change, annotate, check_name, find_reusable, hide, respond};
use super::registered::{RegisteredModel, Version, note};
use super::reply::MlflowResult;
use super::request::MlflowRequest;
use super::servable::check_copy;

pub(super) async fn rename(request: MlflowRequest) -> MlflowResult {
    let context = &request.context;
    let caller = &request.caller;
    let old = RegisteredModel::by_name(&request, request.fields.string("name")?).await?;
    let name = request.fields.string("new_name")?;
    check_name("new_name", name)?;
    let stored = request.stored_model(name);
    request.authorize_model(Action::Alter, &stored)?;
    request.files.check_model_copy(&old.model.name, &stored)?;
    for alias in old.aliases.keys() {
        registry::check_alias_unused(context, caller, &alias_change(&old, alias, None)).await?;
    }
    let versions = registry::versions(context, caller, &old.model.name).await?;
    for version in &versions {
        check_copy(&request, &version.spec, &stored)?;
    }
    let new = create_hidden(&request, name, &versions).await?;
    for version in &versions {
        copy(
            &request,
            Version {
                parent: &old,
                version,
            },
            &new,
        )
        .await?;
    }
    let stale = new
        .aliases
        .keys()
        .filter(|alias| !old.aliases.contains_key(*alias));
    let aliases: Vec<&String> = old.aliases.keys().chain(stale).collect();
    for alias in aliases {
        registry::set_alias(
            context,
            caller,
            alias_change(&new, alias, old.aliases.get(alias).copied()),
        )
        .await?;
    }

    let mut notes = old.all_notes(0);
    notes.remove(note::DELETED);
    let description = || old.model.description.clone();
    notes
        .entry(note::DESCRIPTION.to_owned())
        .or_insert_with(description);
    notes.insert(note::NAME.to_owned(), name.to_owned());
    notes.insert(note::FIRST_VERSION.to_owned(), old.first_version().to_string());
    notes.insert(note::CREATED_AT.to_owned(), old.created_millis().to_string());
    replace_notes(&request, &new, 0, notes).await?;
    hide(&request, &old).await?;
    respond(&request, name).await
}

/// Creates the target model, hidden until it has these versions. Any versions that it already has must be a prefix of them.
async fn create_hidden(
    request: &MlflowRequest,
    name: &str,
    versions: &[ModelVersion],
) -> Result<RegisteredModel, MlflowError> {
    let context = &request.context;
    let caller = &request.caller;
    let internal_name = request.stored_model(name);
    if find_reusable(request, name).await?.is_some() {
        let earlier = registry::versions(context, caller, &internal_name).await?;
        let same = earlier
            .iter()
            .zip(versions)
            .filter(|(one, other)| one.spec == other.spec);
        if same.count() < earlier.len() {
            return Err(MlflowError::already_exists(format!(
                "A deleted Registered Model (name={name}) had other versions, whose numbers are never used again; choose another name."
            )));
        }
    }
    let model = registry::create_model(context, caller, &internal_name, "").await?;
    let next = versions.last().map_or(1, |last| last.number + 1);
    let notes = [
        (note::DELETED, "true".to_owned()),
        (note::FIRST_VERSION, next.to_string()),
    ];
    let notes = notes.map(|(name, text)| (name.to_owned(), text));
    annotate(request, &internal_name, 0, notes.into(), Vec::new()).await?;
    RegisteredModel::load(request, model).await
}

/// Copies a version to the new model. Deleted versions are copied too, to preserve the numbering.
async fn copy(request: &MlflowRequest, old: Version<'_>, new: &RegisteredModel) -> Result<(), MlflowError> {
    let context = &request.context;
    let caller = &request.caller;
    let number = old.version.number;
    if number >= new.model.next_version {
        let version = (new.model.name.as_str(), old.version.spec.clone());
        let created = registry::register(context, caller, caller.next_request_id(), version).await?;
        if created.number != number {
            let name = &new.model.name;
            return Err(MlflowError::already_exists(format!(
                "A version of '{name}' was registered concurrently."
            )));
        }
    }
    let mut notes = old.parent.all_notes(number);
    notes.insert(note::CREATED_AT.to_owned(), old.created_millis().to_string());
    notes.insert(note::CREATED_BY.to_owned(), old.created_by().to_owned());
    replace_notes(request, new, number, notes).await
}

/// Replaces all notes of a version, or of the model if the number is 0.
async fn replace_notes(
    request: &MlflowRequest,
    model: &RegisteredModel,
    number: u64,
    notes: BTreeMap<String, String>,
) -> Result<(), MlflowError> {
    let existing = model.all_notes(number);
    if existing == notes {
        return Ok(());
    }
    let others = existing
        .into_keys()
        .filter(|name| !notes.contains_key(name))
        .collect();
    annotate(request, &model.model.name, number, notes, others).await
}
