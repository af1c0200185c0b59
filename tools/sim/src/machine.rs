//! Wraps the production state machine and reports each entry and its response as an event.

use bytes::Bytes;
use covey_cluster::{LogPosition, PlanMachine, StateMachine};
use covey_state::machine::output::{CommandOutput, decode_outcome};
use covey_state::{Command, NodeId, Request};
use covey_storage::{Error, GroupBatch};

use crate::event::{Applied, Event};
use crate::ledger::{Counts, pushed_facts};
use crate::splits::{SPLIT_VIEW, SplitEvent, slot_of};
use crate::trace::Trace;

/// The state machine of one node.
pub(crate) struct TracedMachine {
    pub(crate) node: NodeId,
    pub(crate) trace: Trace,
}

impl StateMachine for TracedMachine {
    fn apply(&self, position: LogPosition, entry: &[u8], batch: &mut GroupBatch) -> Result<Bytes, Error> {
        let response = PlanMachine::new(covey_plan::plan).apply(position, entry, batch)?;
        let request = Request::decode(entry).ok();
        let made = request
            .as_ref()
            .and_then(|request| created_version(request, &response));
        let counts = request.as_ref().and_then(|request| counts(request, &response));
        if let Some(cut) = batch.cut() {
            self.trace.split_event(SplitEvent::Cut(self.node, cut));
        }
        if let Some(stored) = request
            .as_ref()
            .and_then(|request| stored_rows(position, request, &response))
        {
            self.trace.split_event(stored);
        }
        self.trace.event_in(
            position.group,
            Event::Applied(Applied {
                node: self.node,
                index: position.index,
                term: position.term,
                entry: crc32c::crc32c(entry),
                answer: crc32c::crc32c(&response),
                request: request.map(|request| request.id.to_string()).unwrap_or_default(),
                made,
                counts,
            }),
        );
        Ok(response)
    }
}

/// The rows of a push to the split view that its response covers.
fn stored_rows(position: LogPosition, request: &Request, response: &[u8]) -> Option<SplitEvent> {
    let mut facts = pushed_facts(&request.command, SPLIT_VIEW)?;
    let shard = decode_success(response)?.fragment().0;
    facts.retain(|fact| shard.contains(slot_of(&fact.key)));
    Some(SplitEvent::Stored(position.group, position.index, facts))
}

/// The version that a request has created.
fn created_version(request: &Request, response: &[u8]) -> Option<(String, u64)> {
    match (&request.command, number(response)) {
        (Command::CreateVersion { model, .. }, Some(number)) => Some((model.clone(), number)),
        _ => None,
    }
}

/// The rows or counters that a request added: all of them, unless it was rejected.
fn counts(request: &Request, response: &[u8]) -> Option<Counts> {
    let counts = Counts::from_command(&request.command)?;
    decode_success(response).map(|_| counts)
}

/// Decodes a successful response, or returns `None` if the request was rejected.
pub(crate) fn decode_success(response: &[u8]) -> Option<CommandOutput> {
    decode_outcome(response).ok()?.ok()
}

/// The number in a response.
fn number(response: &[u8]) -> Option<u64> {
    match decode_success(response) {
        Some(CommandOutput::Number(number)) => Some(number),
        Some(_) | None => None,
    }
}
