//! What all requests have in common: remembered answers, and the group's clock.
//!
//! An answer is one small record under the half-day span in which it was given; all answers of a span are deleted together. A
//! group at cluster version 1 stores its answers differently (see [`early`]).
//!
//! Invariant: a request is forgotten only when it would be refused as too old, so it can never be carried out twice.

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

/// The answer to a request.
type Outcome = Result<Answer, Rejection>;

/// Whether a request is to be decided.
pub(super) enum Admission {
    /// It is new; this is the group's clock before it.
    New(GroupClock),
    /// Its answer is known, and nothing changes.
    Settled(Outcome),
}

/// Tells a new request from a repeat, and from one that is too old for a repeat to be recognised.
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

/// The answer that a request got, if it is remembered.
fn known(view: &dyn StateReader, clock: &GroupClock, id: &RequestId) -> Result<Option<Outcome>, Fault> {
    let early = Key::Request(id.clone());
    if clock.version < ClusterVersion::V2 {
        return view.get(&early)?.map(outcome).transpose();
    }
    // These spans cover the retention and at most one span more.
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

/// Stores the outcome, adds to the audit trail, carries out a few scheduled deletions that are due, and returns the clock as it stands after the request.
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
        // All answers of the span are kept until the retention of the last one has passed, which may be given just before the
        // span ends.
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
    // An erasure may change the very records whose time is over, so it leaves them to the next entry.
    if clock.now >= clock.next_due && !matches!(request.command, Command::Erase(_)) {
        clock = forget::what_is_due(draft, clock, &mut producers, &mut trail)?;
    }
    producers.put(draft);
    trail.put(draft);
    Ok(clock)
}
