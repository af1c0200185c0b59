//! Buffers events from requests that write nothing themselves: denials and PII reads for the audit trail, and token last-use
//! times.
//!
//! Events are flushed in batches every few seconds, so that rejected requests cannot flood the log. Unflushed events are lost if
//! the node is killed.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::chain;
use covey_state::access::{AccessCommand, Action, Method, Object};
use covey_state::audit::{Observation, Origin, Outcome};
use covey_state::window::MINUTE;
use covey_state::{Command, GroupId, RequestId, Timestamp};
use tokio::time::sleep;

use super::Requester;

/// The interval between flushes.
const FLUSH_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum staleness of an active token's last-use time.
const LAST_USE_RESOLUTION_MICROS: i64 = 5 * MINUTE;
/// The maximum number of distinct buffered events, which is the capacity of one log entry.
const EVENTS_MAX: usize = 1_000;

/// The key by which requests are aggregated.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct EventKey {
    by: String,
    method: Method,
    source: String,
    action: Action,
    object: Object,
    outcome: Outcome,
}

/// The latest request id and the request count.
type EventCount = (RequestId, u64);

#[derive(Debug, Default)]
struct PendingEvents {
    events: BTreeMap<EventKey, EventCount>,
    /// Requests dropped because the buffer was full.
    dropped: u64,
    uses: BTreeMap<String, Timestamp>,
}

/// A node's unflushed audit events. Clones share the buffer.
#[derive(Debug, Clone, Default)]
pub struct AuditBuffer(Arc<Mutex<PendingEvents>>);

impl AuditBuffer {
    /// Records a denied request.
    pub(super) fn record_denial(
        &self,
        requester: &Requester,
        permission: (Action, Object),
        request: RequestId,
    ) {
        self.record(requester, permission, (Outcome::Denied, request));
    }

    /// Records a read of a PII column, or of a file of this object.
    pub(super) fn record_read(&self, requester: &Requester, object: Object, request: RequestId) {
        self.record(requester, (Action::Read, object), (Outcome::Done, request));
    }

    fn record(
        &self,
        requester: &Requester,
        (action, object): (Action, Object),
        (outcome, request): (Outcome, RequestId),
    ) {
        let event = EventKey {
            by: requester.principal.name.clone(),
            method: requester.principal.method,
            source: requester.source.clone(),
            action,
            object: object.recordable(),
            outcome,
        };
        self.count(event, request, 1);
    }

    /// Records that a token was used.
    pub(super) fn record_token_use(&self, token: &str, now: Timestamp) {
        let mut pending = self.lock();
        match pending.uses.get_mut(token) {
            Some(last) => *last = now,
            None => drop(pending.uses.insert(token.to_owned(), now)),
        }
    }

    fn count(&self, event: EventKey, request: RequestId, times: u64) {
        let mut pending = self.lock();
        if let Some(recorded) = pending.events.get_mut(&event) {
            *recorded = (request, recorded.1 + times);
        } else if pending.events.len() < EVENTS_MAX {
            pending.events.insert(event, (request, times));
        } else {
            pending.dropped += times;
        }
    }

    fn lock(&self) -> MutexGuard<'_, PendingEvents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Flushes the buffer periodically until the node stops.
pub async fn run_audit_flusher(context: Context, buffer: AuditBuffer) {
    loop {
        // sleep: batches a burst of requests into one log entry.
        sleep(FLUSH_INTERVAL).await;
        flush_events(&context, &buffer).await;
        flush_token_uses(&context, &buffer).await;
    }
}

async fn flush_events(context: &Context, buffer: &AuditBuffer) {
    let (events, left_out) = {
        let mut pending = buffer.lock();
        (take(&mut pending.events), take(&mut pending.dropped))
    };
    if left_out > 0 {
        tracing::warn!(
            left_out,
            "audit buffer is full; dropped records of denials or PII reads"
        );
    }
    let mut by_group: BTreeMap<GroupId, Vec<(EventKey, EventCount)>> = BTreeMap::new();
    for (events, counted) in events {
        let name = events.object.name.as_deref();
        let group = name.map_or(GroupId::CONTROL, |name| context.groups.group_of_name(name));
        by_group.entry(group).or_default().push((events, counted));
    }
    for (group, events) in by_group {
        let kept_micros = context.control.current().access.settings.audit_kept_micros;
        let all = events.iter().cloned();
        let all = all.map(|(events, counted)| observation(events, counted, kept_micros));
        let command = Command::Observe(all.collect());
        let caller = Caller::internal("access");
        if let Err(failure) = context.groups.propose_unique(&caller, group, command).await {
            tracing::warn!(%group, reason = chain(&failure), "failed to write audit records; retrying");
            for (events, (request, times)) in events {
                buffer.count(events, request, times);
            }
        }
    }
}

fn observation(event: EventKey, (request, times): EventCount, kept_micros: i64) -> Observation {
    Observation {
        by: event.by,
        origin: Origin {
            method: event.method,
            source: event.source,
            action: event.action,
            object: event.object,
            kept_micros,
        },
        outcome: event.outcome,
        request,
        times,
    }
}

/// Updates the last-use times that are stale.
async fn flush_token_uses(context: &Context, buffer: &AuditBuffer) {
    let uses = take(&mut buffer.lock().uses);
    let control = context.control.current();
    let is_stale = |(name, at): &(String, Timestamp)| {
        let recorded = control.access.token_named(name).and_then(|token| token.used_at);
        recorded.is_none_or(|recorded| recorded.plus_micros(LAST_USE_RESOLUTION_MICROS) <= *at)
    };
    let updates: Vec<(String, Timestamp)> = uses.into_iter().filter(is_stale).collect();
    if updates.is_empty() {
        return;
    }
    let command = Command::Access(AccessCommand::NoteUses(updates));
    let caller = Caller::internal("access");
    if let Err(failure) = context
        .groups
        .propose_unique(&caller, GroupId::CONTROL, command)
        .await
    {
        // The token's next use updates it.
        tracing::debug!(reason = chain(&failure), "failed to record token last-use times");
    }
}

#[cfg(test)]
mod tests {
    use covey_state::access::{ObjectKind, Principal};

    use super::*;

    #[test]
    fn identical_requests_are_aggregated_and_buffer_is_bounded() {
        let buffer = AuditBuffer::default();
        let requester = |name: String| {
            Requester::from_principal(Principal {
                name,
                method: Method::Token,
                groups: [].into(),
                role: None,
                project: None,
            })
        };
        let deny = |name: String, id| {
            let permission = (Action::Alter, Object::all(ObjectKind::Cluster));
            buffer.record_denial(&requester(name), permission, RequestId::Unique(id, 0));
        };
        deny("ci".to_owned(), 1);
        deny("ci".to_owned(), 2);
        let counted: Vec<_> = buffer.lock().events.values().cloned().collect();
        assert_eq!(counted, [(RequestId::Unique(2, 0), 2)]);
        for number in 0..EVENTS_MAX {
            deny(format!("t{number}"), 3);
        }
        deny("ci".to_owned(), 4);
        let pending = buffer.lock();
        assert_eq!((pending.events.len(), pending.dropped), (EVENTS_MAX, 1));
    }
}
