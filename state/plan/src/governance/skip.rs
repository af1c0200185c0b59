//! Handles skipped log entries; see [`covey_state::topology::skip`].
//!
//! Invariant: nothing rejects a skip, and it runs no due deletions, which may be what has panicked.

use covey_state::key::Key;
use covey_state::machine::clock::GroupClock;
use covey_state::machine::decision::{Decision, Position};
use covey_state::machine::output::CommandOutput;
use covey_state::machine::request::Request;
use covey_state::machine::state_reader::{Fault, StateReader};
use covey_state::machine::validation::{invalid, wrong_state};
use covey_state::topology::skip::{SkipCommand, SkippedEntry, entry_name};

use crate::draft::{Draft, PlanResult, read};
use crate::governance::audit::AuditWriter;
use crate::governance::erase;
use crate::requests::{self, Admission};

/// Stores an entry, audits that, and rejects the entry's request unless it has a response already.
pub(crate) fn keep(
    view: &dyn StateReader,
    position: Position,
    request: &Request,
    entry: &[u8],
) -> Result<Decision, Fault> {
    let before = read::<GroupClock>(view, &Key::Clock)?.unwrap_or(GroupClock::START);
    let mut draft = Draft::new(view, position, before, &request.by);
    let name = entry_name(position.group, position.index);
    let (outcome, clock) = match requests::admit(view, request)? {
        Admission::Resolved(outcome) => (outcome, before),
        Admission::New(_) => {
            draft.now = before.now.max(request.at);
            draft.version = before.version.max(request.version);
            erase::note_unscoped(&mut draft, &before);
            let state = "skipped, because applying it stopped the group";
            let hint = "the request had no effect there; do not send it again until the cause is fixed";
            let outcome = Err(wrong_state("log entry", &name, state, hint));
            let clock = requests::record_outcome(&mut draft, before, request, &outcome)?;
            (outcome, clock)
        }
    };
    let skipped = SkippedEntry {
        at: request.at,
        contents: entry.to_vec(),
        skipped_by: None,
    };
    draft.put(Key::Skipped(position.index), skipped);
    let mut audit = AuditWriter::default();
    audit.record_skip(&mut draft, request, &name)?;
    audit.put(&mut draft);
    Ok(Decision {
        outcome,
        changes: draft.into_changes(clock),
    })
}

/// Handles a command that a node has proposed.
pub(crate) fn decide(draft: &mut Draft<'_>, command: &SkipCommand) -> PlanResult {
    let SkipCommand::Confirm { group, index } = *command else {
        return Err(invalid("command", "a skipped entry cannot be proposed").into());
    };
    let key = Key::Skipped(index);
    let Some(mut skipped) = draft.get::<SkippedEntry>(&key)? else {
        let name = entry_name(group, index);
        let reason = format!("this replica has applied entry {name}, which the others have skipped");
        return Err(Fault(reason.into()).into());
    };
    if draft.is_from_client && skipped.skipped_by.is_none() {
        skipped.skipped_by = Some(draft.by.to_owned());
        draft.put(key, skipped);
    }
    Ok(CommandOutput::Done)
}
