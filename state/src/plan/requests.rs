//! Request deduplication and the group's clock.
//!
//! Each response is cached as a small record in a 12-hour bucket, and a bucket expires as a whole. Cluster version 1 stores
//! responses differently (see [`early`]).
//!
//! Invariant: a response expires only once its request would be rejected as too old, so no request is applied twice.

mod early;
mod producers;

use crate::answer::Answer;
use crate::clock::GroupClock;
use crate::command::Command;
use crate::due::{ANSWERS_SPAN_MICROS, Due, answers_span};
use crate::id::Timestamp;
use crate::key::Key;
use crate::plan::audit::Trail;
use crate::plan::draft::{Draft, read};
use crate::plan::forget;
use crate::record::{Answered, Record, WrongKind};
use crate::rejection::Rejection;
use crate::request::{RETENTION_MICROS, Request, RequestId};
use crate::state_reader::{Fault, StateReader};
use crate::version::{ClusterVersion, TooNew};

pub(super) use self::early::forget as forget_early;
pub(super) use self::producers::Producers;

/// The response to a request.
type Outcome = Result<Answer, Rejection>;

/// Whether a request needs to be applied.
pub(super) enum Admission {
    /// A new request, with the group's clock before it.
    New(GroupClock),
    /// The response is already determined, and nothing changes.
    Settled(Outcome),
}

/// Classifies a request as new, a duplicate, or too old to deduplicate.
pub(super) fn admit(view: &dyn StateReader, request: &Request) -> Result<Admission, Fault> {
    if request.version > ClusterVersion::CURRENT {
        let found = request.version;
        return Err(Fault(Box::new(TooNew { found })));
    }
    let clock = read::<GroupClock>(view, &Key::Clock)?.unwrap_or(GroupClock::START);
    if let Some(outcome) = known(view, &clock, &request.id)? {
        return Ok(Admission::Settled(outcome));
    }
    let too_old = match &request.id {
        RequestId::Unique(..) => request.at < clock.now.plus_micros(-RETENTION_MICROS),
        RequestId::Producer(producer, sequence, _) => {
            producers::floor(view, producer, clock.now)?.is_some_and(|floor| *sequence <= floor)
        }
    };
    if too_old {
        return Ok(Admission::Settled(Err(Rejection::TooOld(request.id.to_string()))));
    }
    Ok(Admission::New(clock))
}

/// A request's cached response, if any.
fn known(view: &dyn StateReader, clock: &GroupClock, id: &RequestId) -> Result<Option<Outcome>, Fault> {
    let early = Key::Request(id.clone());
    if clock.version < ClusterVersion::V2 {
        return view.get(&early)?.map(outcome).transpose();
    }
    // These buckets cover the retention period and at most one extra bucket.
    let spans = RETENTION_MICROS / ANSWERS_SPAN_MICROS;
    let newest = answers_span(clock.now);
    let mut keys: Vec<Key> = (0..=spans)
        .map(|back| Key::Answer(newest.plus_micros(-back * ANSWERS_SPAN_MICROS), id.clone()))
        .collect();
    if clock.early_answers {
        keys.push(early);
    }
    let found = view.get_many(&keys)?.into_iter().flatten().next();
    found.map(outcome).transpose()
}

fn outcome(record: Record) -> Result<Outcome, Fault> {
    match record {
        Record::Answered(answered) => Ok(answered.outcome),
        Record::Request(remembered) => Ok(remembered.outcome),
        _ => Err(Fault(Box::new(WrongKind { expected: "Answered" }))),
    }
}

/// Caches the outcome, appends to the audit log, runs a few due deletions, and returns the updated clock.
pub(super) fn remember(
    draft: &mut Draft<'_>,
    before: GroupClock,
    request: &Request,
    outcome: &Outcome,
) -> Result<GroupClock, Fault> {
    let id = &request.id;
    let mut clock = GroupClock {
        now: draft.now,
        version: draft.version,
        ..before
    };
    if clock.version < ClusterVersion::V2 {
        early::remember(draft, id, outcome)?;
        return Ok(clock);
    }
    let was_raised = before.version < ClusterVersion::V2;
    if was_raised {
        clock.raised_at = clock.now;
    }
    if was_raised && before.now > Timestamp::MIN {
        clock.early_answers = true;
        draft.let_go_after(RETENTION_MICROS + 1, Due::EarlyAnswers);
    }
    let span = answers_span(clock.now);
    if was_raised || span != answers_span(before.now) {
        // Keep the bucket until its last possible response, given just before the bucket ends, has expired.
        let ends = span.plus_micros(ANSWERS_SPAN_MICROS + RETENTION_MICROS);
        draft.let_go_after(ends.micros() - clock.now.micros(), Due::Answers(span));
    }
    let answered = Answered {
        outcome: outcome.clone(),
    };
    draft.put(Key::Answer(span, id.clone()), answered);
    let mut producers = Producers::new(clock.now);
    if let RequestId::Producer(producer, sequence, _) = id {
        producers.answered(draft, producer, *sequence)?;
    }
    let mut trail = Trail::default();
    trail.note(draft, request, outcome)?;
    // An erasure may modify the records that are expiring, so defer expiry to the next entry.
    if clock.now >= clock.next_due && !matches!(request.command, Command::Erase(_)) {
        clock = forget::what_is_due(draft, clock, &mut producers, &mut trail)?;
    }
    producers.put(draft);
    trail.put(draft);
    Ok(clock)
}
