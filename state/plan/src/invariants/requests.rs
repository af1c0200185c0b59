//! Invariants for cached responses, scheduled deletions and the clock.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::key::Key;
use covey_state::machine::clock::GroupClock;
use covey_state::machine::expiry::Expiry;
use covey_state::machine::state_reader::MemoryState;
use covey_state::record::Record;

use crate::invariants::ensure;

/// Every request has at most one cached response, which is scheduled for deletion.
pub(super) fn one_response_per_request(view: &MemoryState) -> Result<(), String> {
    let mut responses = BTreeMap::new();
    let mut due = BTreeMap::new();
    let mut spans = BTreeSet::new();
    let mut due_spans = BTreeSet::new();
    let mut seen = BTreeSet::new();
    for (key, record) in view.entries() {
        match (key, record) {
            (Key::Request(id), Record::Request(cached)) => {
                responses.insert(id, cached.at);
            }
            (Key::RequestAge(at, id), _) => {
                ensure(due.insert(id, *at).is_none(), || {
                    format!("request {id} is scheduled to expire twice")
                })?;
            }
            (Key::Response(span, id), _) => {
                ensure(seen.insert(id), || format!("request {id} has two responses"))?;
                spans.insert(*span);
            }
            (Key::Due(_, Expiry::Responses(span)), _) => {
                due_spans.insert(*span);
            }
            (_, _) => {}
        }
    }
    ensure(responses == due, || {
        format!("responses {responses:?} do not match scheduled deletions {due:?}")
    })?;
    ensure(spans.is_subset(&due_spans), || {
        format!("response buckets {spans:?} exist, {due_spans:?} are scheduled for deletion")
    })
}

/// The clock is not behind any time that it has issued, and `next_due` is not after the first scheduled deletion.
pub(super) fn clock_is_not_behind(view: &MemoryState) -> Result<(), String> {
    let mut clock = GroupClock::START;
    for (key, record) in view.entries() {
        match key {
            Key::Clock => clock = GroupClock::try_from(record.clone()).map_err(|error| error.to_string())?,
            Key::RequestAge(at, id) | Key::Response(at, id) => ensure(clock.now >= *at, || {
                format!("request {id} is at {at:?}, the clock is {clock:?}")
            })?,
            Key::Due(at, deletion) => ensure(clock.next_due <= *at, || {
                format!("{deletion:?} is due at {at:?}, the clock is {clock:?}")
            })?,
            _ => {}
        }
    }
    Ok(())
}
