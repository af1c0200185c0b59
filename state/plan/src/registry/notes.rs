//! Handles notes on models and their versions.

use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::{check_label, check_limit};
use covey_state::registry::notes::{NOTE_CHARS_MAX, NOTES_MAX, Notes, NotesChange};
use covey_state::registry::{Model, ModelVersion};

use crate::draft::{Draft, PlanResult};
use crate::registry::tracking::check_length;

/// Sets and removes notes on a model (version 0) or on one of its versions.
pub(crate) fn update(draft: &mut Draft<'_>, change: &NotesChange) -> PlanResult {
    let model = &change.model;
    let number = change.version;
    if number == 0 {
        draft.require::<Model>(&Key::Model(model.clone()), "model", model)?;
    } else {
        let key = Key::ModelVersion(model.clone(), number);
        draft.require::<ModelVersion>(&key, "version", &format!("{model}/{number}"))?;
    }
    let key = Key::Notes(model.clone(), number);
    let mut notes: Notes = draft.get(&key)?.unwrap_or_default();
    for (name, text) in &change.set {
        check_label("set", name)?;
        check_length(&format!("set.{name}"), text, NOTE_CHARS_MAX)?;
        notes.texts.insert(name.clone(), text.clone());
    }
    change
        .remove
        .iter()
        .for_each(|name| drop(notes.texts.remove(name)));
    check_limit(notes.texts.len(), NOTES_MAX, "notes on a model or a version")?;
    notes.changed_at = draft.now;
    draft.put(key, notes);
    Ok(CommandOutput::Done)
}
