//! What requests leave behind that change nothing themselves: denials and reads of personal data for the audit trail, and the last uses
//! of tokens.
//!
//! They are collected and written every few seconds, many in one entry, so that nobody can fill the log with requests that are refused.
//! What was seen since the last time is lost with a node that is killed.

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

/// How often the observations are written.
const WRITE_EVERY: Duration = Duration::from_secs(2);
/// How old the recorded last use of a token may be while it is used.
const USE_MICROS: i64 = 5 * MINUTE;
/// The most that is kept until it is written, equal requests counted once. It is what one entry may hold.
const SEEN_MAX: usize = 1_000;

/// Requests that are counted together.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Seen {
    by: String,
    method: Method,
    source: String,
    action: Action,
    object: Object,
    outcome: Outcome,
}

/// The last of several requests, and how many they were.
type Counted = (RequestId, u64);

#[derive(Debug, Default)]
struct Notes {
    seen: BTreeMap<Seen, Counted>,
    /// Requests for which there was no room.
    left_out: u64,
    uses: BTreeMap<String, Timestamp>,
}

/// The observations of a node that are not written yet. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Observed(Arc<Mutex<Notes>>);

impl Observed {
    /// Notes that somebody was denied something.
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

    /// Notes that a token was used.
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

/// Writes what was observed, until the node stops.
pub async fn keep_written(context: Context, observed: Observed) {
    loop {
        // sleep: requests come in bursts, and one entry has room for many.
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
            "more requests were denied or shown personal data than the audit trail takes at a time"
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
            tracing::warn!(%group, reason = chain(&failure), "requests are not in the audit trail yet; trying again");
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

/// Writes the last uses of those tokens whose recorded ones are too old.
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
        // The next use is as good as this one.
        tracing::debug!(
            reason = chain(&failure),
            "the last uses of tokens are not recorded"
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
