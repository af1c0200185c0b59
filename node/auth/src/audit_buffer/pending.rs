//! The events that await the next flush, and their bounds.
//!
//! Invariants: a caller over its bound loses the details of its own events only; unauthenticated callers share one bound, and use
//! none of the capacity of the others.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{replace, take};

use covey_state::access::{Action, Method, Object};
use covey_state::governance::audit::{Operation, Outcome};
use covey_state::{RequestId, Timestamp};

/// The name of a caller that is not identified.
pub(crate) const ANONYMOUS: &str = "anonymous";
/// The maximum number of distinct events of one authenticated caller per flush. Further ones are summarized.
const CALLER_EVENTS_MAX: usize = 1_000;
/// The maximum number of distinct events of all authenticated callers per flush. Further ones are dropped.
const EVENTS_MAX: usize = 10_000;
/// The maximum number of distinct events of unauthenticated callers per aggregation window. Further ones are summarized.
const UNVERIFIED_MAX: usize = 100;
/// The maximum number of denials that wait for their request to end.
const OPEN_DENIALS_MAX: usize = 1_000;

/// An audited request, as the key by which requests are aggregated.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Event {
    pub(crate) by: String,
    pub(crate) method: Method,
    pub(crate) source: String,
    pub(crate) action: Action,
    pub(crate) object: Object,
    pub(crate) outcome: Outcome,
    pub(crate) operation: Operation,
}

impl Event {
    /// The event without the parts that a caller can vary freely.
    fn summary(self) -> Self {
        Self {
            by: match self.method {
                Method::Claimed => ANONYMOUS.to_owned(),
                _ => self.by,
            },
            source: String::new(),
            object: Object::all(self.object.kind),
            operation: Operation::new(&self.operation.name, "too many distinct requests"),
            ..self
        }
    }
}

/// For each event, the latest request id and the request count.
pub(super) type Counts = BTreeMap<Event, (RequestId, u64)>;

/// A node's unflushed events.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    verified: Counts,
    /// The number of distinct events of each caller in `verified`.
    per_caller: BTreeMap<String, usize>,
    unverified: Counts,
    /// Denials that know their permission but not yet their call: those since the last flush, and those of the interval before.
    open_denials: [Vec<(Event, RequestId)>; 2],
    /// The start of the current aggregation window.
    window: Timestamp,
    /// The distinct events of unauthenticated callers in that window.
    seen_unverified: BTreeSet<Event>,
    /// The polling events in that window.
    seen_polls: BTreeSet<Event>,
    /// Requests dropped because the buffer was full.
    dropped: u64,
}

impl Pending {
    /// Counts a request.
    pub(crate) fn add(&mut self, event: Event, request: RequestId) {
        match event.method {
            Method::Claimed => self.add_unverified(event, request),
            _ => self.add_times(event, (request, 1)),
        }
    }

    /// Counts a request whose sender is not authenticated.
    pub(crate) fn add_unverified(&mut self, mut event: Event, request: RequestId) {
        if self.seen_unverified.len() < UNVERIFIED_MAX {
            self.seen_unverified.insert(event.clone());
        } else if !self.seen_unverified.contains(&event) {
            event = event.summary();
        }
        count(&mut self.unverified, event, (request, 1));
    }

    /// Counts a request that its sender repeats continuously, once per aggregation window.
    pub(crate) fn add_poll(&mut self, event: Event, request: RequestId) {
        if self.seen_polls.contains(&event) {
            return;
        }
        if self.seen_polls.len() < CALLER_EVENTS_MAX {
            self.seen_polls.insert(event.clone());
        }
        self.add(event, request);
    }

    /// Counts several requests within the bounds for authenticated callers.
    pub(super) fn add_times(&mut self, mut event: Event, counted: (RequestId, u64)) {
        if !self.verified.contains_key(&event) {
            if self.verified.len() >= EVENTS_MAX {
                self.dropped += counted.1;
                return;
            }
            let distinct = self.per_caller.entry(event.by.clone()).or_default();
            *distinct += 1;
            if *distinct > CALLER_EVENTS_MAX {
                event = event.summary();
            }
        }
        count(&mut self.verified, event, counted);
    }

    /// Holds a denial until [`Self::close_denial`] takes it. Otherwise it is counted at the second flush.
    pub(super) fn open_denial(&mut self, event: Event, request: RequestId) {
        if self.open_denials[0].len() < OPEN_DENIALS_MAX {
            self.open_denials[0].push((event, request))
        } else {
            self.add(event, request)
        }
    }

    /// Takes the denial of this request, if the authorizer has made one.
    pub(crate) fn close_denial(&mut self, by: &str, request: &RequestId) -> Option<Event> {
        self.open_denials.iter_mut().find_map(|denials| {
            let position = denials
                .iter()
                .rposition(|(event, id)| id == request && event.by == by)?;
            Some(denials.swap_remove(position).0)
        })
    }

    /// Takes the events to flush, and the number of dropped requests. `window` is the start of the current aggregation window.
    pub(super) fn drain(&mut self, window: Timestamp) -> (Counts, u64) {
        let recent = take(&mut self.open_denials[0]);
        for (event, request) in replace(&mut self.open_denials[1], recent) {
            self.add(event, request);
        }
        if replace(&mut self.window, window) != window {
            self.seen_unverified.clear();
            self.seen_polls.clear();
        }
        self.per_caller.clear();
        let mut events = take(&mut self.verified);
        for (event, counted) in take(&mut self.unverified) {
            count(&mut events, event, counted);
        }
        (events, take(&mut self.dropped))
    }
}

fn count(counts: &mut Counts, event: Event, (request, times): (RequestId, u64)) {
    let earlier = counts.get(&event).map_or(0, |(_, earlier)| *earlier);
    counts.insert(event, (request, earlier + times));
}

#[cfg(test)]
mod tests {
    use covey_state::access::ObjectKind;

    use super::*;

    const WINDOW: Timestamp = Timestamp::from_micros(0);

    fn event(by: &str, method: Method, name: usize) -> Event {
        Event {
            by: by.to_owned(),
            method,
            source: format!("host-{name}"),
            action: Action::Alter,
            object: Object::named(ObjectKind::Model, name.to_string()),
            outcome: Outcome::Denied,
            operation: Operation::new("set alias", ""),
        }
    }

    const fn id(number: u128) -> RequestId {
        RequestId::Unique(number, 0)
    }

    #[test]
    fn identical_requests_are_aggregated_and_the_buffer_is_bounded() {
        let mut pending = Pending::default();
        pending.add(event("ci", Method::Token, 0), id(1));
        pending.add(event("ci", Method::Token, 0), id(2));
        for number in 0..EVENTS_MAX {
            pending.add(event(&format!("t{number}"), Method::Token, 0), id(3));
        }
        pending.add(event("ci", Method::Token, 0), id(4));
        let (events, dropped) = pending.drain(WINDOW);
        assert_eq!((events.len(), dropped), (EVENTS_MAX, 1));
        assert_eq!(events[&event("ci", Method::Token, 0)], (id(4), 3));
    }

    #[test]
    fn floods_are_summarized_and_displace_no_other_caller() {
        let mut pending = Pending::default();
        for number in 0..2 * EVENTS_MAX {
            pending.add(event(&format!("u{number}"), Method::Claimed, number), id(1));
            pending.add(event("eve", Method::Token, number), id(2));
        }
        pending.add_unverified(event("leaver", Method::Token, 0), id(3));
        pending.add(event("ada", Method::Token, 0), id(4));
        let (events, dropped) = pending.drain(WINDOW);
        assert_eq!(
            (events.len(), dropped),
            (UNVERIFIED_MAX + CALLER_EVENTS_MAX + 4, 0)
        );
        let total: u64 = events.values().map(|(_, times)| times).sum();
        assert_eq!(total, 4 * EVENTS_MAX as u64 + 2);
        assert!(events.contains_key(&event("ada", Method::Token, 0)));
        assert!(events.contains_key(&event("leaver", Method::Token, 0).summary()));

        // The bound for unauthenticated callers lasts for the whole window.
        let stranger = event("stranger", Method::Claimed, 0);
        pending.add(stranger.clone(), id(5));
        assert!(!pending.drain(WINDOW.plus_micros(1)).0.contains_key(&stranger));
        pending.add(stranger.clone(), id(6));
        assert!(pending.drain(WINDOW.plus_micros(1)).0.contains_key(&stranger));
    }

    #[test]
    fn denial_is_taken_by_its_request_or_else_counted_once() {
        let mut pending = Pending::default();
        pending.open_denial(event("eve", Method::Token, 1), id(1));
        pending.open_denial(event("eve", Method::Token, 2), id(2));
        assert!(pending.drain(WINDOW).0.is_empty());
        assert_eq!(pending.close_denial("ada", &id(1)), None);
        assert_eq!(
            pending.close_denial("eve", &id(1)),
            Some(event("eve", Method::Token, 1))
        );
        let flushed: Vec<Event> = pending.drain(WINDOW).0.into_keys().collect();
        assert_eq!(flushed, [event("eve", Method::Token, 2)]);
        assert!(pending.drain(WINDOW).0.is_empty());
    }

    #[test]
    fn polling_is_counted_once_per_window() {
        let mut pending = Pending::default();
        let mut poll = |window: i64| {
            pending.add_poll(event("mirror", Method::Token, 0), id(1));
            pending.drain(WINDOW.plus_micros(window)).0.len()
        };
        assert_eq!([poll(0), poll(0), poll(1), poll(1)], [1, 0, 0, 1]);
    }
}
