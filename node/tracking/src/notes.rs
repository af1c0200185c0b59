//! Notes on registered models and their versions, for clients whose registry has fields that Covey's lacks.

use std::collections::BTreeMap;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::registry::notes::{Notes, NotesChange};
use covey_state::{Command, Key, Record};

/// A model's notes by version, with 0 for the model itself. Versions without notes are omitted.
pub async fn notes(context: &Context, caller: &Caller, model: &str) -> Result<BTreeMap<u64, Notes>, Failure> {
    if model.is_empty() {
        return Ok(BTreeMap::new());
    }
    let found = context
        .groups
        .list(caller, Key::Notes(model.to_owned(), 0))
        .await?;
    let notes = found.into_iter().filter_map(|(key, record)| match (key, record) {
        (Key::Notes(_, version), Record::Notes(notes)) => Some((version, notes)),
        (_, _) => None,
    });
    Ok(notes.collect())
}

/// Sets and removes notes on a version of a model, or on the model itself (0).
pub async fn update_notes(
    context: &Context,
    caller: &Caller,
    (model, version): (&str, u64),
    set: BTreeMap<String, String>,
    remove: Vec<String>,
) -> Result<(), Failure> {
    let group = context.groups.group_of_name(model);
    let change = NotesChange {
        model: model.to_owned(),
        version,
        set,
        remove,
    };
    context
        .groups
        .propose_unique(caller, group, Command::Note(change))
        .await
        .map(drop)
}
