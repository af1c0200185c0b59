//! Handles deletions. A group checks the dependents that it stores; the proposing node checks those in other groups.
//!
//! Invariant: the version numbers of a deleted dataset or model are never reused.

use covey_state::catalog::load::Loads;
use covey_state::catalog::{Entity, InstalledView};
use covey_state::governance::graph::{Graph, Kind, Vertex};
use covey_state::governance::lifecycle::Deletion;
use covey_state::id::ViewId;
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::wrong_state;
use covey_state::record::Record;
use covey_state::registry::{Model, ModelVersion};

use crate::access::usage;
use crate::draft::{Draft, PlanError, PlanResult};
use crate::jobs::dataset;
use crate::topology::namespace;

/// Deletes an object.
pub(crate) fn delete(draft: &mut Draft<'_>, deletion: &Deletion) -> PlanResult {
    let kinds = match deletion {
        Deletion::Namespace(_) | Deletion::Entity(_) | Deletion::View(_) => Graph::control_keys(),
        Deletion::Dataset(..) => vec![Key::ModelVersion(String::new(), 0)],
        Deletion::Model(name, _) => vec![Key::Alias(name.clone(), String::new())],
    };
    let mut graph = Graph::default();
    for from in &kinds {
        draft
            .list(from)?
            .iter()
            .for_each(|(key, record)| graph.add(key, record));
    }
    graph.check_unused(&Vertex::from(deletion))?;
    match deletion {
        Deletion::Namespace(name) => namespace::delete(draft, name)?,
        Deletion::Entity(name) => {
            draft.require::<Entity>(&Key::Entity(name.clone()), "entity", name)?;
            draft.delete(Key::Entity(name.clone()));
        }
        Deletion::View(name) => delete_view(draft, name)?,
        Deletion::Dataset(name, version) => delete_dataset(draft, name, *version)?,
        Deletion::Model(name, None) => delete_model(draft, name)?,
        Deletion::Model(name, Some(version)) => delete_version(draft, name, *version)?,
    }
    Ok(CommandOutput::Done)
}

/// Replaces a view with a tombstone that lists the ids to clear, and deletes the revisions that read it.
fn delete_view(draft: &mut Draft<'_>, name: &str) -> Result<(), PlanError> {
    let key = Key::View(name.to_owned());
    let mut view: InstalledView = draft.require(&key, "feature view", name)?;
    for (key, record) in draft.list(&Key::Revision(String::new(), 0))? {
        if matches!(record, Record::Revision(revision) if revision.views.contains_key(name)) {
            draft.delete(key);
        }
    }
    view.loads = Loads {
        retired: view.ids().map(|id| (id, draft.now)).collect(),
        ..Loads::default()
    };
    let share = Key::Share(name.to_owned());
    if draft.view().get(&share)?.is_some() {
        draft.delete(share);
    }
    usage::delete(draft, Kind::View, name)?;
    draft.delete(key);
    draft.put(Key::DeletedView(view.id), view);
    Ok(())
}

/// Drops a tombstone. One with PII or joined columns stays, because prediction logs may still hold their values.
pub(crate) fn mark_purged(draft: &mut Draft<'_>, id: ViewId) -> PlanResult {
    let key = Key::DeletedView(id);
    match draft.get::<InstalledView>(&key)? {
        Some(view)
            if view.stored().columns.iter().any(|column| column.pii) || !view.stored().joined.is_empty() =>
        {
            draft.put(
                key,
                InstalledView {
                    loads: Loads::default(),
                    ..view
                },
            );
        }
        Some(_) | None => draft.delete(key),
    }
    Ok(CommandOutput::Done)
}

fn delete_dataset(draft: &mut Draft<'_>, name: &str, version: Option<u64>) -> Result<(), PlanError> {
    let mut found = draft.list(&Key::Dataset(name.to_owned(), 0))?;
    found.retain(|(key, _)| matches!(key, Key::Dataset(owner, number) if owner == name && version.is_none_or(|it| it == *number)));
    if found.is_empty() {
        let name = Kind::Dataset.at(name, version).label();
        return Err(Rejection::NotFound {
            kind: "dataset".to_owned(),
            name,
        }
        .into());
    }
    let last = dataset::last_version(draft, name)?;
    draft.put(Key::last_number(Kind::Dataset, name), last);
    found.into_iter().for_each(|(key, _)| draft.delete(key));
    Ok(())
}

fn delete_model(draft: &mut Draft<'_>, name: &str) -> Result<(), PlanError> {
    let owned = || name.to_owned();
    let model: Model = draft.require(&Key::Model(owned()), "model", name)?;
    if let Some(alias) = model.protected.keys().next() {
        let hint = "unprotect it before deleting the model";
        return Err(wrong_state("alias", &format!("{name}@{alias}"), "protected", hint).into());
    }
    let versions = draft.list(&Key::ModelVersion(owned(), 0))?.into_iter();
    let versions: Vec<ModelVersion> = versions
        .filter_map(|(_, it)| ModelVersion::try_from(it).ok())
        .collect();
    crate::catalog::lineage::keep_versions(draft, name, &versions)?;
    usage::delete(draft, Kind::Model, name)?;
    for from in [
        Key::Model(owned()),
        Key::ModelVersion(owned(), 0),
        Key::Alias(owned(), String::new()),
        Key::AliasMove(owned(), String::new(), 0),
        Key::Notes(owned(), 0),
    ] {
        draft
            .list(&from)?
            .into_iter()
            .for_each(|(key, _)| draft.delete(key));
    }
    draft.put(Key::last_number(Kind::Model, name), model.next_version - 1);
    Ok(())
}

fn delete_version(draft: &mut Draft<'_>, name: &str, number: u64) -> Result<(), PlanError> {
    let mut model: Model = draft.require(&Key::Model(name.to_owned()), "model", name)?;
    let key = Key::ModelVersion(name.to_owned(), number);
    let version: ModelVersion = draft.require(&key, "model version", &format!("{name}@{number}"))?;
    crate::catalog::lineage::keep_versions(draft, name, &[version])?;
    let versions = draft.list(&Key::ModelVersion(name.to_owned(), 0))?;
    let newest = versions.iter().rev().find_map(|(key, _)| match key {
        Key::ModelVersion(_, other) if *other != number => Some(*other),
        _ => None,
    });
    model.newest_remaining = Some(newest.unwrap_or(0));
    draft.put(Key::last_number(Kind::Model, name), model.next_version - 1);
    draft.put(Key::Model(name.to_owned()), model);
    draft.delete(Key::Notes(name.to_owned(), number));
    draft.delete(key);
    Ok(())
}
