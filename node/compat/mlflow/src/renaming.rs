//! Renames a registered model.
//!
//! Covey's names never change, because deployments, pipelines and the audit trail refer to them. So the versions are registered again under
//! the new name, with their numbers, notes and aliases, and the old model is hidden as a deleted one is. No file is copied.
//! Invariant: the old model stays visible until the new one is complete. The new one is hidden during the copy, and retrying an
//! interrupted request resumes it.

use std::collections::BTreeMap;

use covey_registry::registry;
use covey_state::registry::ModelVersion;

use super::asked::Asked;
use super::models::{annotate, answer, check_name, former, hide, moved};
use super::names::own;
use super::refused::Refused;
use super::registered::{Registered, Version, note};
use super::reply::Answer;

pub(super) async fn rename(asked: Asked) -> Answer {
    let (context, caller) = (&asked.context, &asked.caller);
    let old = Registered::named(&asked, asked.fields.text("name")?).await?;
    let name = asked.fields.text("new_name")?;
    check_name("new_name", name)?;
    asked.files.check_model_copy(&old.model.name, &own(name))?;
    for alias in old.aliases.keys() {
        registry::check_unserved(context, caller, &moved(&old, alias, None)).await?;
    }
    let versions = registry::versions(context, caller, &old.model.name).await?;
    let new = hidden(&asked, name, &versions).await?;
    for version in &versions {
        copy(&asked, Version { of: &old, version }, &new).await?;
    }
    let left = new
        .aliases
        .keys()
        .filter(|alias| !old.aliases.contains_key(*alias));
    let aliases: Vec<&String> = old.aliases.keys().chain(left).collect();
    for alias in aliases {
        registry::set_alias(
            context,
            caller,
            moved(&new, alias, old.aliases.get(alias).copied()),
        )
        .await?;
    }

    let mut notes = old.noted(0);
    notes.remove(note::DELETED);
    let description = || old.model.description.clone();
    notes
        .entry(note::DESCRIPTION.to_owned())
        .or_insert_with(description);
    notes.insert(note::NAME.to_owned(), name.to_owned());
    notes.insert(note::FIRST.to_owned(), old.first().to_string());
    notes.insert(note::MADE.to_owned(), old.made().to_string());
    replace_notes(&asked, (&new, 0), notes).await?;
    hide(&asked, &old).await?;
    answer(&asked, name).await
}

/// Creates the target model, hidden until it has these versions. Any versions that it already has must be a prefix of them.
async fn hidden(asked: &Asked, name: &str, versions: &[ModelVersion]) -> Result<Registered, Refused> {
    let (context, caller, own) = (&asked.context, &asked.caller, own(name));
    if former(asked, name).await?.is_some() {
        let earlier = registry::versions(context, caller, &own).await?;
        let same = earlier
            .iter()
            .zip(versions)
            .filter(|(one, other)| one.spec == other.spec);
        if same.count() < earlier.len() {
            return Err(Refused::exists(format!(
                "A deleted Registered Model (name={name}) had other versions, whose numbers are never used again; choose another name."
            )));
        }
    }
    let model = registry::create_model(context, caller, &own, "").await?;
    let next = versions.last().map_or(1, |last| last.number + 1);
    let notes = [
        (note::DELETED, "true".to_owned()),
        (note::FIRST, next.to_string()),
    ];
    let notes = notes.map(|(name, text)| (name.to_owned(), text));
    annotate(asked, (&own, 0), notes.into(), Vec::new()).await?;
    Registered::of(asked, model).await
}

/// Copies a version to the new model. Deleted versions are copied too, to preserve the numbering.
async fn copy(asked: &Asked, old: Version<'_>, new: &Registered) -> Result<(), Refused> {
    let (context, caller, number) = (&asked.context, &asked.caller, old.version.number);
    if number >= new.model.next_version {
        let version = (new.model.name.as_str(), old.version.spec.clone());
        let made = registry::register(context, caller, caller.next_request_id(), version).await?;
        if made.number != number {
            let name = &new.model.name;
            return Err(Refused::exists(format!(
                "A version of '{name}' was registered concurrently."
            )));
        }
    }
    let mut notes = old.of.noted(number);
    notes.insert(note::MADE.to_owned(), old.made().to_string());
    notes.insert(note::MAKER.to_owned(), old.maker().to_owned());
    replace_notes(asked, (new, number), notes).await
}

/// Replaces all notes of a version, or of the model if the number is 0.
async fn replace_notes(
    asked: &Asked,
    (of, number): (&Registered, u64),
    notes: BTreeMap<String, String>,
) -> Result<(), Refused> {
    let known = of.noted(number);
    if known == notes {
        return Ok(());
    }
    let others = known
        .into_keys()
        .filter(|name| !notes.contains_key(name))
        .collect();
    annotate(asked, (&of.model.name, number), notes, others).await
}
