//! Handles notes on models and their versions.

use crate::answer::Answer;
use crate::key::Key;
use crate::notes::{NOTE_CHARS_MAX, NOTES_MAX, Notes, NotesChange};
use crate::plan::draft::{Decided, Draft};
use crate::plan::field::{check_label, within};
use crate::plan::tracking::check_length;
use crate::registry::{Model, ModelVersion};

/// Sets and removes notes on a model (version 0) or on one of its versions.
pub(super) fn note(draft: &mut Draft<'_>, change: &NotesChange) -> Decided {
    let (model, number) = (&change.model, change.version);
    if number == 0 {
        draft.need::<Model>(&Key::Model(model.clone()), "model", model)?;
    } else {
        let place = Key::ModelVersion(model.clone(), number);
        draft.need::<ModelVersion>(&place, "version", &format!("{model}/{number}"))?;
    }
    let place = Key::Notes(model.clone(), number);
    let mut notes: Notes = draft.get(&place)?.unwrap_or_default();
    for (name, text) in &change.set {
        check_label("set", name)?;
        check_length(&format!("set.{name}"), text, NOTE_CHARS_MAX)?;
        notes.texts.insert(name.clone(), text.clone());
    }
    change
        .remove
        .iter()
        .for_each(|name| drop(notes.texts.remove(name)));
    within(notes.texts.len(), NOTES_MAX, "notes on a model or a version")?;
    notes.changed_at = draft.now;
    draft.put(place, notes);
    Ok(Answer::Done)
}
