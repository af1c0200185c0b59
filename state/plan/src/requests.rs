//! Request deduplication and the group's clock.
//!
//! Each response is cached as a small record in a 12-hour bucket, and a bucket expires as a whole. Cluster version 1 stores
//! responses differently (see [`legacy`]).
//!
//! Invariant: a response expires only once its request would be rejected as too old, so no request is applied twice.

mod legacy;
mod producers;

use covey_state::command::Command;
use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::clock::GroupClock;
use covey_state::machine::expiry::{Expiry, RESPONSE_BUCKET_MICROS, response_bucket};
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::request::{RETENTION_MICROS, Request, RequestId};
use covey_state::machine::state_reader::{Fault, StateReader};
use covey_state::machine::version::{ClusterFeature, ClusterVersion, TooNew};
use covey_state::record::{CachedResponse, Record, WrongKind};

use crate::draft::{Draft, read};
use crate::expire;
use crate::governance::audit::AuditWriter;

pub(crate) use self::legacy::forget as forget_early;
pub(crate) use self::producers::Producers;

/// The response to a request.
type Outcome = Result<CommandOutput, Rejection>;

/// Whether a request needs to be applied.
pub(crate) enum Admission {
    /// A new request, with the group's clock before it.
    New(GroupClock),
    /// The response is already determined, and nothing changes.
    Resolved(Outcome),
}

/// Classifies a request as new, a duplicate, or too old to deduplicate.
pub(crate) fn admit(view: &dyn StateReader, request: &Request) -> Result<Admission, Fault> {
    if request.version > ClusterVersion::CURRENT {
        let found = request.version;
        return Err(Fault(Box::new(TooNew { found })));
    }
    classify(view, &request.id, request.at)
}

/// Whether a request with this ID and time would be applied.
pub(crate) fn is_new(view: &dyn StateReader, id: &RequestId, at: Timestamp) -> Result<bool, Fault> {
    Ok(matches!(classify(view, id, at)?, Admission::New(_)))
}

fn classify(view: &dyn StateReader, id: &RequestId, at: Timestamp) -> Result<Admission, Fault> {
    let clock = read::<GroupClock>(view, &Key::Clock)?.unwrap_or(GroupClock::START);
    if let Some(outcome) = cached_outcome(view, &clock, id)? {
        return Ok(Admission::Resolved(outcome));
    }
    let too_old = match id {
        RequestId::Unique(..) => at < clock.now.plus_micros(-RETENTION_MICROS),
        RequestId::Producer(producer, sequence, _) => {
            producers::floor(view, producer, clock.now)?.is_some_and(|floor| *sequence <= floor)
        }
    };
    if too_old {
        return Ok(Admission::Resolved(Err(Rejection::TooOld(id.to_string()))));
    }
    Ok(Admission::New(clock))
}

/// A request's cached response, if any.
fn cached_outcome(
    view: &dyn StateReader,
    clock: &GroupClock,
    id: &RequestId,
) -> Result<Option<Outcome>, Fault> {
    let legacy_key = Key::Request(id.clone());
    if clock.version.lacks(ClusterFeature::ResponseBuckets) {
        return view.get(&legacy_key)?.map(outcome).transpose();
    }
    // These buckets cover the retention period and at most one extra bucket.
    let buckets = RETENTION_MICROS / RESPONSE_BUCKET_MICROS;
    let newest = response_bucket(clock.now);
    let mut keys: Vec<Key> = (0..=buckets)
        .map(|back| Key::Response(newest.plus_micros(-back * RESPONSE_BUCKET_MICROS), id.clone()))
        .collect();
    if clock.has_early_responses {
        keys.push(legacy_key);
    }
    let found = view.get_many(&keys)?.into_iter().flatten().next();
    found.map(outcome).transpose()
}

fn outcome(record: Record) -> Result<Outcome, Fault> {
    match record {
        Record::CachedResponse(cached) => Ok(cached.outcome),
        Record::Request(legacy_cached) => Ok(legacy_cached.outcome),
        _ => Err(Fault(Box::new(WrongKind {
            expected: "CachedResponse",
        }))),
    }
}

/// Caches the outcome, appends to the audit log, runs a few due deletions, and returns the updated clock.
pub(crate) fn record_outcome(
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
    if clock.version.lacks(ClusterFeature::ResponseBuckets) {
        legacy::record_outcome(draft, id, outcome)?;
        return Ok(clock);
    }
    let was_upgraded = before.version.lacks(ClusterFeature::ResponseBuckets);
    if was_upgraded {
        clock.raised_at = clock.now;
    }
    if was_upgraded && before.now > Timestamp::MIN {
        clock.has_early_responses = true;
        draft.schedule_deletion(RETENTION_MICROS + 1, Expiry::EarlyResponses);
    }
    let bucket = response_bucket(clock.now);
    if was_upgraded || bucket != response_bucket(before.now) {
        // Keep the bucket until its last possible response, given just before the bucket ends, has expired.
        let expires_at = bucket.plus_micros(RESPONSE_BUCKET_MICROS + RETENTION_MICROS);
        draft.schedule_deletion(
            expires_at.micros() - clock.now.micros(),
            Expiry::Responses(bucket),
        );
    }
    let mut responses = vec![(id, outcome.clone())];
    if let (Command::Combine(members), Ok(CommandOutput::Combined(outputs))) = (&request.command, outcome) {
        responses.extend(members.ids().into_iter().zip(outputs.iter().cloned().map(Ok)));
    }
    let mut producers = Producers::new(clock.now);
    for (id, outcome) in responses {
        draft.put(Key::Response(bucket, id.clone()), CachedResponse { outcome });
        if let RequestId::Producer(producer, sequence, _) = id {
            producers.record_response(draft, producer, *sequence)?;
        }
    }
    let mut audit = AuditWriter::default();
    audit.record(draft, request, outcome)?;
    // An erasure may modify the records that are expiring, so defer expiry to the next entry.
    // A skip must not run the deletion that may have stopped the group.
    if clock.now >= clock.next_due
        && !matches!(
            request.command,
            Command::Erase(_) | Command::UpdateLetters(_) | Command::Skip(_)
        )
    {
        clock = expire::run_due_deletions(draft, clock, &mut producers, &mut audit)?;
    }
    producers.put(draft);
    audit.put(draft);
    Ok(clock)
}
