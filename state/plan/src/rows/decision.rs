//! Decides whether a valid row is new, a repeat, a replacement or deferred (`docs/internals/design/ingestion.md#write-decisions`).
//!
//! The same row can mean different things. For example, a payment of 10 was corrected to 20, and now 10 arrives again. From a file, it
//! is a repeat: the file was uploaded twice, and must not undo the correction. From a Kafka partition, it is a second correction,
//! because a partition is read in order. So the caller picks a [`Rule`] by the write's origin, and supplies what that rule looks at.
//!
//! Invariant: [`decide`] reads no state, changes nothing and allocates nothing. Its callers load the versions and carry out the verdict.

#[cfg(test)]
mod tests;
mod versions;

use std::collections::BTreeSet;

use covey_state::machine::version::{ClusterFeature, ClusterVersion};
use covey_state::row::{Row, RowVersion};
use covey_state::rows::dead_letter::Arrival;
use covey_state::rows::derivation::LogTime;
use covey_state::rows::event::EventVersion;

pub(super) use self::versions::Versions;
use super::identity::{Relation, RowIdentity};

/// What becomes of a valid row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It is stored as another event. If it `differs_by_null` from a stored one, in an added column, that may be unintended.
    New { differs_by_null: bool },
    /// It is not stored.
    Repeat(Repeat),
    /// It is stored as a version of a known event. If it `fills` a stored row, it takes that row's values where it has none.
    Replacement { fills: Option<RowVersion> },
    /// It is not stored now, but may be later.
    Deferred(Wait),
}

/// Why a row adds nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repeat {
    /// It says the same as this version.
    Of(RowVersion),
    /// An earlier row or command has dealt with it.
    Settled,
    /// The view has a later state of its event.
    Outdated,
}

/// Why a row cannot be decided yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// It is a deletion that may repeat this one. The next row of its upload will show.
    NextRow(RowVersion),
    /// It stays a dead letter, because it is unknown whether it arrived before or after the current version.
    UnknownOrder,
    /// It stays a dead letter, because a later partial update might have kept its values.
    LaterPartial,
}

/// What a write says about a row in a view with an event key, beyond its values and times.
#[derive(Debug, Clone, Copy)]
pub(super) struct Form {
    pub(super) is_deletion: bool,
    /// Without a created time of its own, a row follows all versions of its event.
    pub(super) has_created_time: bool,
}

/// How repeats are recognized, with the stored state that this takes.
#[derive(Clone, Copy)]
pub(super) enum Rule<'a> {
    /// Without an event key: copy `n` of a row is a repeat if `n` equal rows are stored. Copy 0 never is.
    CopyNumber(Peers<'a>, u32),
    /// Without an event key: a recorded event repeats an equal row that another producer delivered.
    Recorded(Peers<'a>),
    /// A row repeats an equal version with its created time. Before cluster version 4, a row without one repeats any equal version.
    CreatedTime(Versions<'a>, Form),
    /// The row is newer than the stored ones, so it restores a replaced version that it equals.
    Ordered(Versions<'a>, Form),
    /// A row of an upload repeats an equal version that the upload has not passed yet.
    Upload(Versions<'a>, UploadStep),
    /// A dead letter is stored at most once, and never overrides a later version. Unless this rule stops it, another one follows.
    Replay(Letter<'a>),
    /// A derived view follows the `state` of the stream's event, unless the one that it has `known` is later.
    Derived {
        state: LogTime,
        known: Option<LogTime>,
        version: ClusterVersion,
    },
}

/// In a view without an event key, the stored rows with a row's entity, event time and created time.
#[derive(Clone, Copy)]
pub(super) struct Peers<'a> {
    pub(super) identity: &'a RowIdentity,
    /// Oldest first.
    pub(super) rows: &'a [Row],
    /// Those that other rows of the write repeat or fill.
    pub(super) matched: &'a BTreeSet<RowVersion>,
}

/// What an upload does to an event. Its `cursor` is the version that its previous row repeated or added.
#[derive(Debug, Clone, Copy)]
pub(super) enum UploadStep {
    /// It writes values without a created time.
    Write { cursor: Option<EventVersion> },
    /// It deletes the event, without a created time.
    Delete {
        cursor: Option<EventVersion>,
        next: NextRow,
    },
    /// The row follows a deferred deletion. The verdict is about that deletion.
    Resume {
        cursor: Option<EventVersion>,
        has_created_time: bool,
    },
    /// The upload has ended, and sends a deferred deletion again. No row has settled it if it `is_waiting`.
    Conclude { is_waiting: bool },
}

/// The row with values that follows a deletion in its upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextRow {
    /// It equals a version after a stored deletion.
    Known,
    /// It equals no such version.
    Unknown,
    /// It may come in a later log entry.
    Pending,
    /// There is none.
    Absent,
}

/// What a group knows about a replayed row.
#[derive(Clone, Copy)]
pub(super) enum Letter<'a> {
    /// It has a receipt from an earlier replay.
    Replayed,
    /// The view has no event key. These rows of the same command have the same entity, times and copy number.
    Copy(&'a RowIdentity, &'a [Row]),
    /// The view has an event key. The `arrival` of the rejected row is unknown if another group rejected it.
    Version {
        arrival: Option<Arrival>,
        current: Option<CurrentVersion>,
    },
}

/// The current version of a replayed row's event.
#[derive(Debug, Clone, Copy)]
pub(super) struct CurrentVersion {
    pub(super) row: RowVersion,
    /// When it first reached the group. For a replayed version, that is when it was rejected.
    pub(super) arrival: Arrival,
    pub(super) is_partial: bool,
}

impl Verdict {
    pub(super) const NEW: Self = Self::New {
        differs_by_null: false,
    };
    pub(super) const REPLACEMENT: Self = Self::Replacement { fills: None };

    pub(super) const fn is_stored(self) -> bool {
        matches!(self, Self::New { .. } | Self::Replacement { .. })
    }
}

impl CurrentVersion {
    /// Whether a replayed row's own created time places it before this version.
    pub(super) fn follows(&self, row: &Row) -> bool {
        has_own_time(row.version()) && row.created_time < self.row.created_time
    }
}

/// Decides what becomes of a valid row.
#[inline]
pub(super) fn decide(row: &Row, rule: Rule<'_>) -> Verdict {
    match rule {
        Rule::CopyNumber(_, 0) => Verdict::NEW,
        Rule::CopyNumber(peers, copy) => among_peers(row, peers, |rank, _| rank == copy),
        Rule::Recorded(peers) => among_peers(row, peers, |_, peer| !peers.matched.contains(&peer)),
        Rule::CreatedTime(
            stored,
            Form {
                is_deletion: true, ..
            },
        )
        | Rule::Ordered(
            stored,
            Form {
                is_deletion: true, ..
            },
        )
        | Rule::Upload(stored, UploadStep::Delete { .. })
            if stored.ends_with_lost_row() =>
        {
            Verdict::REPLACEMENT
        }
        Rule::CreatedTime(stored, form) => by_content(row, stored, form),
        Rule::Ordered(stored, form) => in_order(row, stored, form),
        Rule::Upload(stored, step) => in_upload(row, stored, step),
        Rule::Replay(letter) => as_replay(row, letter),
        Rule::Derived { known: None, .. } => Verdict::NEW,
        Rule::Derived {
            state,
            known: Some(known),
            version,
        } => by_state(state, known, version),
    }
}

/// `is_repeated` selects the equal peer that the row repeats, given its rank among the equal ones, from 1, and its version.
fn among_peers(row: &Row, peers: Peers<'_>, is_repeated: impl Fn(u32, RowVersion) -> bool) -> Verdict {
    let mut equal = 0;
    let mut closest: Option<(Relation, RowVersion)> = None;
    for peer in peers.rows {
        let producers = peer.producer.zip(row.producer);
        if producers.is_some_and(|(stored, pushed)| stored.is_distinct_from(pushed)) {
            continue;
        }
        let version = peer.version();
        match peers.identity.compare(peer, row) {
            Relation::Same => {
                equal += 1;
                if is_repeated(equal, version) {
                    return Verdict::Repeat(Repeat::Of(version));
                }
            }
            Relation::Different => {}
            relation @ (Relation::Fills | Relation::Ambiguous) => {
                let is_closer = closest.is_none_or(|(closest, _)| relation < closest);
                if is_closer && !peers.matched.contains(&version) {
                    closest = Some((relation, version));
                }
            }
        }
    }
    match closest {
        Some((Relation::Fills, version)) => Verdict::Replacement { fills: Some(version) },
        ambiguous => Verdict::New {
            differs_by_null: ambiguous.is_some(),
        },
    }
}

/// Compares a row with all versions of its event that have its times.
fn by_content(row: &Row, stored: Versions<'_>, form: Form) -> Verdict {
    let Some(current) = stored.event.current() else {
        return Verdict::NEW;
    };
    let repeated = if form.is_deletion && form.has_created_time {
        let mut versions = stored.event.versions().iter();
        let deletion = versions.find(|it| it.deleted && it.row.created_time == row.created_time);
        deletion.map(|it| it.row)
    } else if form.is_deletion {
        current.deleted.then_some(current.row)
    } else {
        let candidates = stored.with_times_of(row, form.has_created_time);
        let current_row = candidates.clone().find(|it| it.version() == current.row);
        match current_row.map(|it| stored.identity.compare(it, row)) {
            Some(Relation::Same) => Some(current.row),
            Some(Relation::Fills) => {
                return Verdict::Replacement {
                    fills: Some(current.row),
                };
            }
            Some(Relation::Ambiguous | Relation::Different) | None => {
                let is_repeated = |old: &&Row| stored.repeats(row, old, candidates.clone());
                candidates.clone().find(is_repeated).map(Row::version)
            }
        }
    };
    repeated.map_or(Verdict::REPLACEMENT, |it| Verdict::Repeat(Repeat::Of(it)))
}

fn in_order(row: &Row, stored: Versions<'_>, form: Form) -> Verdict {
    let verdict = by_content(row, stored, form);
    let (Verdict::Repeat(Repeat::Of(repeated)), Some(current)) = (verdict, stored.event.current()) else {
        return verdict;
    };
    let lost = stored.event.last_lost();
    let is_last = if form.is_deletion { current.deleted } else { repeated == current.row };
    let is_current = is_last && lost.is_none();
    let newest = lost.map_or(current.row, |it| it.row);
    let is_older = form.has_created_time && row.created_time < newest.created_time;
    if is_current || is_older { verdict } else { Verdict::REPLACEMENT }
}

fn in_upload(row: &Row, stored: Versions<'_>, step: UploadStep) -> Verdict {
    let current = stored.event.current();
    let is_live = current.is_some_and(|it| !it.deleted) || stored.ends_with_lost_row();
    let deletes_if = |applies: bool| {
        if applies && is_live {
            Verdict::REPLACEMENT
        } else {
            Verdict::Repeat(Repeat::Settled)
        }
    };
    match step {
        UploadStep::Write { cursor } => {
            let form = Form {
                is_deletion: false,
                has_created_time: false,
            };
            match by_content(row, stored, form) {
                Verdict::Repeat(_) => match stored.next_equal(row, cursor) {
                    Some(equal) => Verdict::Repeat(Repeat::Of(equal.row)),
                    None => Verdict::REPLACEMENT,
                },
                verdict => verdict,
            }
        }
        UploadStep::Delete { .. } if current.is_none() => Verdict::NEW,
        UploadStep::Delete { cursor, next } => {
            let Some(deletion) = stored.event.next_deletion(cursor) else {
                return Verdict::REPLACEMENT;
            };
            // The event was deleted and created again. An upload that begins with a deletion may repeat that history, or end it.
            let is_ambiguous = is_live && cursor.is_none();
            match next {
                NextRow::Pending if is_ambiguous => Verdict::Deferred(Wait::NextRow(deletion.row)),
                NextRow::Unknown | NextRow::Absent if is_ambiguous => Verdict::REPLACEMENT,
                NextRow::Known | NextRow::Unknown | NextRow::Pending | NextRow::Absent => {
                    Verdict::Repeat(Repeat::Of(deletion.row))
                }
            }
        }
        // A row with a created time has no place in the upload's order, so it cannot show that the deletion was a repeat.
        UploadStep::Resume {
            cursor,
            has_created_time,
        } => deletes_if(has_created_time || stored.next_equal(row, cursor).is_none()),
        UploadStep::Conclude { is_waiting } => deletes_if(is_waiting),
    }
}

fn as_replay(row: &Row, letter: Letter<'_>) -> Verdict {
    match letter {
        Letter::Replayed => Verdict::Repeat(Repeat::Settled),
        Letter::Copy(identity, earlier) => {
            let is_same = |other: &Row| {
                let producers = other.producer.zip(row.producer);
                producers.is_none_or(|(one, other)| one == other)
                    && identity.compare(other, row) == Relation::Same
            };
            if earlier.iter().any(is_same) {
                Verdict::Repeat(Repeat::Settled)
            } else {
                Verdict::NEW
            }
        }
        Letter::Version { current: None, .. } => Verdict::NEW,
        Letter::Version {
            arrival,
            current: Some(current),
        } => {
            let both_have_times = has_own_time(row.version()) && has_own_time(current.row);
            let is_newer = both_have_times && row.created_time > current.row.created_time;
            if is_newer || current.follows(row) {
                return Verdict::REPLACEMENT;
            }
            match arrival {
                None => Verdict::Deferred(Wait::UnknownOrder),
                Some(arrival) if arrival >= current.arrival => Verdict::REPLACEMENT,
                Some(_) if current.is_partial => Verdict::Deferred(Wait::LaterPartial),
                Some(_) => Verdict::Repeat(Repeat::Outdated),
            }
        }
    }
}

/// The known state itself is a replacement too, because the view may have gained columns since it followed that state.
fn by_state(state: LogTime, known: LogTime, version: ClusterVersion) -> Verdict {
    let is_outdated = if version.supports(ClusterFeature::StreamRecovery) {
        // A recovered stream has a later time but an earlier write. The view then has the last copy of the later one.
        (state.index, state.time) < (known.index, known.time)
    } else {
        state < known
    };
    if is_outdated {
        Verdict::Repeat(Repeat::Outdated)
    } else {
        Verdict::REPLACEMENT
    }
}

/// Dead letters and stored versions do not record whether a created time was given, so one that equals the event time counts as missing.
fn has_own_time(version: RowVersion) -> bool {
    version.created_time != version.event_time
}
