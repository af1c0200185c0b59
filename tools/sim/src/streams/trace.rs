//! Describes a log entry in one line of a trace. Events are written as `#7`, so that a search finds their entries.

use std::fmt;

use covey_state::entity::EntityKey;
use covey_state::governance::erasure::Erasure;
use covey_state::machine::output::CommandOutput;
use covey_state::rows::derivation::{DerivedRows, StreamCommand};
use covey_state::{Command, Rejection, Request, Value};

/// Other commands are cut off after this many characters.
const COMMAND_CHARACTERS_MAX: usize = 300;

/// A request with its outcome.
pub(super) struct Entry<'a>(
    pub(super) &'a Request,
    pub(super) &'a Result<CommandOutput, Rejection>,
);

impl fmt::Display for Entry<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(request, outcome) = self;
        if let Err(rejection) = outcome {
            write!(f, "rejected ({rejection}): ")?;
        }
        match &request.command {
            Command::PushRows { rows, deleted, .. } => {
                f.write_str("push")?;
                for (position, row) in (0..).zip(rows) {
                    let deleted = if deleted.contains(&position) { " deleted" } else { "" };
                    write!(f, " #{} {}{deleted};", text(&row.key), text(&row.values))?;
                }
                Ok(())
            }
            Command::Stream(command @ (StreamCommand::Derive(_) | StreamCommand::DeriveAll(_))) => {
                command.derived().iter().try_for_each(|it| write_derived(f, it))
            }
            Command::Stream(StreamCommand::Return(_, copies)) => {
                f.write_str("return")?;
                let mut events = copies.events.iter();
                events.try_for_each(|(id, copy)| write!(f, " #{} {copy:?};", key_text(id)))
            }
            Command::Stream(StreamCommand::Settle { history, events, .. }) => {
                write!(f, "settle in history {history}")?;
                events.iter().try_for_each(|id| write!(f, " #{} ;", key_text(id)))
            }
            Command::Erase(Erasure::Events { view, events }) => {
                write!(f, "erase in {view}")?;
                events.iter().try_for_each(|(entity, event)| {
                    let id = if event.0.is_empty() { entity } else { event };
                    write!(f, " #{} {};", key_text(id), key_text(entity))
                })
            }
            Command::Erase(Erasure::Versions { versions, .. }) => {
                f.write_str("erase versions")?;
                versions
                    .keys()
                    .try_for_each(|id| write!(f, " #{} ;", key_text(id)))
            }
            Command::Erase(Erasure::Withhold { versions, .. }) => {
                f.write_str("withhold")?;
                versions
                    .keys()
                    .try_for_each(|id| write!(f, " #{} ;", key_text(id)))
            }
            Command::Erase(Erasure::DerivedVersions { view, versions }) => {
                write!(f, "erase versions in {view}")?;
                let mut events = versions.keys();
                events.try_for_each(|(entity, id)| write!(f, " #{} {};", key_text(id), key_text(entity)))
            }
            other => write!(f, "{:.COMMAND_CHARACTERS_MAX$}", format!("{other:?}")),
        }
    }
}

fn write_derived(f: &mut fmt::Formatter<'_>, derived: &DerivedRows) -> fmt::Result {
    write!(f, "derive {}", derived.view)?;
    let (rows, _) = derived.rows.unpack().map_err(|_| fmt::Error)?;
    for ((position, row), state) in (0..).zip(rows).zip(&derived.states) {
        let amount = if derived.deleted.contains(&position) {
            "absent".to_owned()
        } else {
            text(&row.values[..1])
        };
        let id = text(&row.values[1..2]);
        write!(f, " #{id} {} {amount} of state {};", text(&row.key), state.index)?;
    }
    Ok(())
}

fn key_text(key: &EntityKey) -> String {
    text(&Vec::from_iter(key.0.iter().map(Value::from)))
}

fn text(values: &[Value]) -> String {
    let text = |value: &Value| match value {
        Value::Int64(number) => number.to_string(),
        Value::String(text) => text.clone(),
        other => format!("{other:?}"),
    };
    Vec::from_iter(values.iter().map(text)).join(" ")
}
