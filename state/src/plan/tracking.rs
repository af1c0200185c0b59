//! Decides experiments and runs.
//!
//! Invariants: a run changes only while it is not deleted; its counts are those of its parts; what searches find it by is in the index
//! exactly as it is in its parts.

mod edit;
mod experiment;
mod files;
mod forget;
mod links;
mod log;
mod run;

use crate::plan::draft::{Decided, Draft};
use crate::plan::field::{ensure, quoted};
use crate::rejection::Rejection;
use crate::tracking::{NAME_CHARS_MAX, TAG_CHARS_MAX, TITLE_CHARS_MAX, TrackingCommand};

pub(super) use self::forget::{forget_experiment, forget_run};

/// Decides a change of experiments or runs.
pub(super) fn decide(draft: &mut Draft<'_>, command: &TrackingCommand) -> Decided {
    match command {
        TrackingCommand::CreateExperiment { name, tags, files_at } => {
            experiment::create(draft, name, tags, files_at.as_deref())
        }
        TrackingCommand::ChangeExperiment(id, change) => experiment::change(draft, *id, change),
        TrackingCommand::CreateRun(spec) => run::create(draft, spec),
        TrackingCommand::ChangeRun(id, change) => run::change(draft, id, change),
    }
}

/// Whether a text is one of at most so many characters.
pub(super) fn check_length(field: &str, text: &str, chars_max: usize) -> Result<(), Rejection> {
    // No character has less than one byte.
    ensure(
        text.len() <= chars_max || text.chars().count() <= chars_max,
        field,
        || format!("`{}` has more than {chars_max} characters", quoted(text)),
    )
}

/// Whether a text is one line of at most so many characters, and not empty.
fn check_line(field: &str, line: &str, chars_max: usize) -> Result<(), Rejection> {
    check_length(field, line, chars_max)?;
    ensure(
        !line.is_empty() && !line.chars().any(char::is_control),
        field,
        || format!("`{}` must be one line of text", quoted(line).escape_debug()),
    )
}

/// Whether a text can be the name of an experiment or a run.
fn check_title(field: &str, title: &str) -> Result<(), Rejection> {
    check_line(field, title, TITLE_CHARS_MAX)
}

/// Whether a tag has a name, and neither that nor its text is too long.
fn check_tag(name: &str, text: &str) -> Result<(), Rejection> {
    check_line("tags", name, NAME_CHARS_MAX)?;
    check_length(&format!("tags.{name}"), text, TAG_CHARS_MAX)
}
