//! Handles experiment tracking commands.
//!
//! Invariants: a deleted run cannot be modified; a run's counts and search index entries match its parts exactly.

mod edit;
mod experiment;
mod files;
mod links;
mod log;
mod purge;
mod run;

use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{abbreviate, ensure};
use covey_state::registry::tracking::{NAME_CHARS_MAX, TAG_CHARS_MAX, TITLE_CHARS_MAX, TrackingCommand};

use crate::draft::{Draft, PlanResult};

pub(crate) use self::purge::{purge_experiment, purge_run};

/// Handles an experiment or run command.
pub(crate) fn decide(draft: &mut Draft<'_>, command: &TrackingCommand) -> PlanResult {
    match command {
        TrackingCommand::CreateExperiment { name, tags, files_at } => {
            experiment::create(draft, name, tags, files_at.as_deref())
        }
        TrackingCommand::ChangeExperiment(id, change) => experiment::change(draft, *id, change),
        TrackingCommand::CreateRun(spec) => run::create(draft, spec),
        TrackingCommand::ChangeRun(id, change) => run::change(draft, id, change),
    }
}

/// Checks that a string has at most `chars_max` characters.
pub(crate) fn check_length(field: &str, text: &str, chars_max: usize) -> Result<(), Rejection> {
    // The byte length is an upper bound on the character count.
    ensure(
        text.len() <= chars_max || text.chars().count() <= chars_max,
        field,
        || format!("`{}` has more than {chars_max} characters", abbreviate(text)),
    )
}

/// Checks that a string is a single non-empty line of at most `chars_max` characters.
fn check_line(field: &str, line: &str, chars_max: usize) -> Result<(), Rejection> {
    check_length(field, line, chars_max)?;
    ensure(
        !line.is_empty() && !line.chars().any(char::is_control),
        field,
        || format!("`{}` must be one line of text", abbreviate(line).escape_debug()),
    )
}

/// Validates an experiment or run name.
fn check_title(field: &str, title: &str) -> Result<(), Rejection> {
    check_line(field, title, TITLE_CHARS_MAX)
}

/// Checks that a tag has a name, and that its name and value are not too long.
fn check_tag(name: &str, text: &str) -> Result<(), Rejection> {
    check_line("tags", name, NAME_CHARS_MAX)?;
    check_length(&format!("tags.{name}"), text, TAG_CHARS_MAX)
}
