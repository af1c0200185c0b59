//! Wraps the production state machine and reports each entry and its response as an event.

use bytes::Bytes;
use covey_cluster::{LogPosition, PlanMachine, StateMachine};
use covey_state::answer::{Answer, decode_outcome};
use covey_state::{Command, NodeId, Request};
use covey_storage::{Error, GroupBatch};

use crate::event::{Applied, Event};
use crate::ledger::Counts;
use crate::trace::Trace;

/// The state machine of one node.
pub(crate) struct Watched {
    pub(crate) node: NodeId,
    pub(crate) trace: Trace,
}

impl StateMachine for Watched {
    fn apply(&self, position: LogPosition, entry: &[u8], batch: &mut GroupBatch) -> Result<Bytes, Error> {
        let answer = PlanMachine.apply(position, entry, batch)?;
        let request = Request::decode(entry).ok();
        let made = request.as_ref().and_then(|request| made(request, &answer));
        let counts = request.as_ref().and_then(|request| counts(request, &answer));
        self.trace.event(Event::Applied(Applied {
            node: self.node,
            index: position.index,
            term: position.term,
            entry: crc32c::crc32c(entry),
            answer: crc32c::crc32c(&answer),
            request: request.map(|request| request.id.to_string()).unwrap_or_default(),
            made,
            counts,
        }));
        Ok(answer)
    }
}

/// The version that a request has created.
fn made(request: &Request, answer: &[u8]) -> Option<(String, u64)> {
    match (&request.command, number(answer)) {
        (Command::CreateVersion { model, .. }, Some(number)) => Some((model.clone(), number)),
        _ => None,
    }
}

/// The rows or counters that a request added: all of them, unless it was rejected.
fn counts(request: &Request, answer: &[u8]) -> Option<Counts> {
    let counts = Counts::of(&request.command)?;
    carried_out(answer).map(|_| counts)
}

/// Decodes a successful response, or returns `None` if the request was rejected.
pub(crate) fn carried_out(answer: &[u8]) -> Option<Answer> {
    decode_outcome(answer).ok()?.ok()
}

/// The number in a response.
fn number(answer: &[u8]) -> Option<u64> {
    match carried_out(answer) {
        Some(Answer::Number(number)) => Some(number),
        Some(_) | None => None,
    }
}
