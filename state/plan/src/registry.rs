//! Handles model registry commands: models, versions and aliases.
//!
//! Invariants: a version never changes and its number is never reused; an alias points to a version that exists;
//! every move of an alias is in its history.

pub(crate) mod notes;
pub(crate) mod protection;
pub(crate) mod tracking;

use std::collections::{BTreeMap, BTreeSet};

use covey_state::governance::graph::Kind;
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{
    check_finite, check_limit, check_name, check_object_name, check_text, check_token, conflict, ensure,
    invalid,
};
use covey_state::registry::{AliasMove, Artifact, Model, ModelVersion, VersionSpec};

use crate::draft::{Draft, PlanResult};

/// Maximum number of artifacts, signature fields and metrics per version.
const PARTS_MAX: usize = 10_000;

/// Registers a model.
pub(crate) fn create_model(draft: &mut Draft<'_>, name: &str, description: &str) -> PlanResult {
    check_object_name(draft.version, "name", name)?;
    check_text("description", description)?;
    let key = Key::Model(name.to_owned());
    if draft.get::<Model>(&key)?.is_some() {
        return Err(Rejection::Exists {
            kind: "model".to_owned(),
            name: name.to_owned(),
        }
        .into());
    }
    let created_at = draft.now;
    let deleted = draft.get::<u64>(&Key::last_number(Kind::Model, name))?;
    let name = name.to_owned();
    let description = description.to_owned();
    draft.put(
        key,
        Model {
            name,
            description,
            next_version: deleted.unwrap_or(0) + 1,
            newest_remaining: deleted.map(|_| 0),
            created_at,
            protected: BTreeMap::new(),
        },
    );
    Ok(CommandOutput::Done)
}

/// Registers a version of a model.
pub(crate) fn create_version(draft: &mut Draft<'_>, name: &str, spec: &VersionSpec) -> PlanResult {
    let mut model: Model = draft.require(&Key::Model(name.to_owned()), "model", name)?;
    check_spec(spec)?;
    let number = model.next_version;
    model.next_version += 1;
    model.newest_remaining = None;
    let version = ModelVersion {
        model: name.to_owned(),
        number,
        spec: spec.clone(),
        created_at: draft.now,
        created_by: draft.by.to_owned(),
    };
    draft.put(Key::Model(name.to_owned()), model);
    draft.put(Key::ModelVersion(name.to_owned(), number), version);
    Ok(CommandOutput::Number(number))
}

/// Moves an alias, if it still points to the expected version.
pub(crate) fn set_alias(
    draft: &mut Draft<'_>,
    model: &str,
    alias: &str,
    version: Option<u64>,
    expected: Option<Option<u64>>,
    reason: &str,
) -> PlanResult {
    let stored: Model = draft.require(&Key::Model(model.to_owned()), "model", model)?;
    check_name("alias", alias)?;
    check_text("reason", reason)?;
    if let Some(number) = version {
        let key = Key::ModelVersion(model.to_owned(), number);
        draft.require::<ModelVersion>(&key, "version", &format!("{model}/{number}"))?;
    }
    let key = Key::Alias(model.to_owned(), alias.to_owned());
    let current = draft.get::<AliasMove>(&key)?.and_then(|current| current.version);
    let name = format!("{model}@{alias}");
    if let Some(expected) = expected.filter(|expected| *expected != current) {
        return Err(conflict(
            "alias",
            &name,
            describe_version(expected),
            describe_version(current),
        )
        .into());
    }
    if version == current {
        return match version {
            Some(_) => Ok(CommandOutput::Done),
            None => Err(Rejection::NotFound {
                kind: "alias".to_owned(),
                name,
            }
            .into()),
        };
    }
    let reason = match protection::consume_approval(draft, stored, alias, version)? {
        Some(by) if reason.is_empty() => format!("approved by {by}"),
        Some(by) => format!("approved by {by}: {reason}"),
        None => reason.to_owned(),
    };
    let moved = AliasMove {
        version,
        previous: current,
        at: draft.now,
        by: draft.by.to_owned(),
        reason,
    };
    let index = draft.position.index;
    draft.put(
        Key::AliasMove(model.to_owned(), alias.to_owned(), index),
        moved.clone(),
    );
    match version {
        Some(_) => draft.put(key, moved),
        None => draft.delete(key),
    }
    Ok(CommandOutput::Done)
}

/// Validates an artifact's metadata.
pub(crate) fn check_artifact(field: &str, artifact: &Artifact) -> Result<(), Rejection> {
    check_token(&format!("{field}.name"), &artifact.name)?;
    ensure(
        artifact.bytes == 0 || !artifact.chunks.is_empty(),
        &format!("{field}.chunks"),
        || format!("`{}` has {} bytes but no chunks", artifact.name, artifact.bytes),
    )
}

/// Checks that a map's keys are short and its values finite.
pub(crate) fn check_numbers(field: &str, numbers: &BTreeMap<String, f64>) -> Result<(), Rejection> {
    check_limit(numbers.len(), PARTS_MAX, field)?;
    for (name, number) in numbers {
        check_text(field, name)?;
        check_finite(&format!("{field}.{name}"), *number)?;
    }
    Ok(())
}

/// Checks that a map's keys and values are short.
pub(crate) fn check_strings(field: &str, strings: &BTreeMap<String, String>) -> Result<(), Rejection> {
    check_limit(strings.len(), PARTS_MAX, field)?;
    for (name, text) in strings {
        check_text(field, name)?;
        check_text(&format!("{field}.{name}"), text)?;
    }
    Ok(())
}

fn check_spec(spec: &VersionSpec) -> Result<(), Rejection> {
    ensure(!spec.artifacts.is_empty(), "artifacts", || {
        "a version needs at least the model's file".to_owned()
    })?;
    check_limit(spec.artifacts.len(), PARTS_MAX, "artifacts of a version")?;
    check_limit(spec.signature.len(), PARTS_MAX, "signature fields of a version")?;
    check_token("algorithm", &spec.algorithm)?;
    check_numbers("metrics", &spec.metrics)?;
    check_limit(spec.classes.len(), PARTS_MAX, "classes of a version")?;
    for (position, class) in spec.classes.iter().enumerate() {
        check_text(&format!("classes[{position}]"), class)?;
    }
    let mut files = BTreeSet::new();
    for (position, artifact) in spec.artifacts.iter().enumerate() {
        let field = format!("artifacts[{position}]");
        check_artifact(&field, artifact)?;
        ensure(files.insert(&artifact.name), &field, || {
            format!("`{}` is there twice", artifact.name)
        })?;
    }
    let mut inputs = BTreeSet::new();
    for (position, input) in spec.signature.iter().enumerate() {
        let field = format!("signature[{position}].name");
        check_text(&field, &input.name)?;
        ensure(inputs.insert(&input.name), &field, || {
            format!("`{}` is there twice", input.name)
        })?;
    }
    let is_artifact = |profile| spec.artifacts.iter().any(|artifact| artifact.digest == profile);
    match spec.profile {
        Some(profile) if !is_artifact(profile) => Err(invalid(
            "profile",
            format!("{profile} is the digest of none of the artifacts"),
        )),
        Some(_) | None => Ok(()),
    }
}

fn describe_version(version: Option<u64>) -> String {
    version.map_or_else(|| "no version".to_owned(), |version| format!("version {version}"))
}
