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

use super::Visitor;

/// The interval between flushes.
const WRITE_EVERY: Duration = Duration::from_secs(2);
/// The maximum staleness of an active token's last-use time.
const USE_MICROS: i64 = 5 * MINUTE;
/// The maximum number of distinct buffered events, which is the capacity of one log entry.
const SEEN_MAX: usize = 1_000;

/// The key by which requests are aggregated.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Seen {
    by: String,
    method: Method,
    source: String,
    action: Action,
    object: Object,
    outcome: Outcome,
}

/// The latest request id and the request count.
type Counted = (RequestId, u64);

#[derive(Debug, Default)]
struct Notes {
    seen: BTreeMap<Seen, Counted>,
    /// Requests dropped because the buffer was full.
    left_out: u64,
    uses: BTreeMap<String, Timestamp>,
}

/// A node's unflushed audit events. Clones share the buffer.
#[derive(Debug, Clone, Default)]
pub struct Observed(Arc<Mutex<Notes>>);

impl Observed {
    /// Records a denied request.
    pub(super) fn denied(&self, who: &Visitor, what: (Action, Object), request: RequestId) {
        self.saw(who, what, (Outcome::Denied, request));
    }

    /// Records a read of a PII column, or of a file of this object.
    pub(super) fn shown(&self, who: &Visitor, object: Object, request: RequestId) {
        self.saw(who, (Action::Read, object), (Outcome::Done, request));
    }

    fn saw(
        &self,
        who: &Visitor,
        (action, object): (Action, Object),
        (outcome, request): (Outcome, RequestId),
    ) {
        let seen = Seen {
            by: who.principal.name.clone(),
            method: who.principal.method,
            source: who.source.clone(),
            action,
            object: object.recordable(),
            outcome,
        };
        self.count(seen, request, 1);
    }

    /// Records that a token was used.
    pub(super) fn used(&self, token: &str, now: Timestamp) {
        let mut notes = self.notes();
        match notes.uses.get_mut(token) {
            Some(last) => *last = now,
            None => drop(notes.uses.insert(token.to_owned(), now)),
        }
    }

    fn count(&self, seen: Seen, request: RequestId, times: u64) {
        let mut notes = self.notes();
        if let Some(known) = notes.seen.get_mut(&seen) {
            *known = (request, known.1 + times);
        } else if notes.seen.len() < SEEN_MAX {
            notes.seen.insert(seen, (request, times));
        } else {
            notes.left_out += times;
        }
    }

    fn notes(&self) -> MutexGuard<'_, Notes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Flushes the buffer periodically until the node stops.
pub async fn keep_written(context: Context, observed: Observed) {
    loop {
        // sleep: batches a burst of requests into one log entry.
        sleep(WRITE_EVERY).await;
        write_seen(&context, &observed).await;
        write_uses(&context, &observed).await;
    }
}

async fn write_seen(context: &Context, observed: &Observed) {
    let (seen, left_out) = {
        let mut notes = observed.notes();
        (take(&mut notes.seen), take(&mut notes.left_out))
    };
    if left_out > 0 {
        tracing::warn!(
            left_out,
            "audit buffer is full; dropped records of denials or PII reads"
        );
    }
    let mut of_groups: BTreeMap<GroupId, Vec<(Seen, Counted)>> = BTreeMap::new();
    for (seen, counted) in seen {
        let name = seen.object.name.as_deref();
        let group = name.map_or(GroupId::CONTROL, |name| context.groups.group_of_name(name));
        of_groups.entry(group).or_default().push((seen, counted));
    }
    for (group, seen) in of_groups {
        let kept_micros = context.control.current().access.settings.audit_kept_micros;
        let all = seen.iter().cloned();
        let all = all.map(|(seen, counted)| observation(seen, counted, kept_micros));
        let command = Command::Observe(all.collect());
        let caller = Caller::internal("access");
        if let Err(failure) = context.groups.ask_unique(&caller, group, command).await {
            tracing::warn!(%group, reason = chain(&failure), "failed to write audit records; retrying");
            for (seen, (request, times)) in seen {
                observed.count(seen, request, times);
            }
        }
    }
}

fn observation(seen: Seen, (request, times): Counted, kept_micros: i64) -> Observation {
    Observation {
        by: seen.by,
        origin: Origin {
            method: seen.method,
            source: seen.source,
            action: seen.action,
            object: seen.object,
            kept_micros,
        },
        outcome: seen.outcome,
        request,
        times,
    }
}

/// Updates the last-use times that are stale.
async fn write_uses(context: &Context, observed: &Observed) {
    let uses = take(&mut observed.notes().uses);
    let copy = context.control.current();
    let is_news = |(name, at): &(String, Timestamp)| {
        let known = copy.access.token_named(name).and_then(|token| token.used_at);
        known.is_none_or(|known| known.plus_micros(USE_MICROS) <= *at)
    };
    let news: Vec<(String, Timestamp)> = uses.into_iter().filter(is_news).collect();
    if news.is_empty() {
        return;
    }
    let command = Command::Access(AccessCommand::NoteUses(news));
    let caller = Caller::internal("access");
    if let Err(failure) = context
        .groups
        .ask_unique(&caller, GroupId::CONTROL, command)
        .await
    {
        // The token's next use updates it.
        tracing::debug!(
            reason = chain(&failure),
            "failed to record token last-use times"
        );
    }
}

#[cfg(test)]
mod tests {
    use covey_state::access::{ObjectKind, Principal};

    use super::*;

    #[test]
    fn equal_requests_are_counted_and_their_kinds_are_bounded() {
        let observed = Observed::default();
        let visitor = |name: String| {
            Visitor::known(Principal {
                name,
                method: Method::Token,
                groups: [].into(),
                role: None,
            })
        };
        let deny = |name: String, id| {
            let what = (Action::Alter, Object::all(ObjectKind::Cluster));
            observed.denied(&visitor(name), what, RequestId::Unique(id, 0));
        };
        deny("ci".to_owned(), 1);
        deny("ci".to_owned(), 2);
        let counted: Vec<_> = observed.notes().seen.values().cloned().collect();
        assert_eq!(counted, [(RequestId::Unique(2, 0), 2)]);
        for number in 0..SEEN_MAX {
            deny(format!("t{number}"), 3);
        }
        deny("ci".to_owned(), 4);
        let notes = observed.notes();
        assert_eq!((notes.seen.len(), notes.left_out), (SEEN_MAX, 1));
    }
}
