//! Decides which valid rows of replayed dead letters are stored.
//!
//! For example, a payment is rejected on Monday, and a valid version of it arrives on Tuesday. On Wednesday, the schema is fixed and the
//! dead letter is replayed. Its row now comes last in the log, but it must not undo Tuesday's version. So rows are ordered by their first
//! *arrival*, which the group keeps in *receipts*. A receipt also records that a row was replayed.
//!
//! Invariants: a row is stored at most once, however often it is replayed; it never overrides a version of its event that arrived
//! after the rejected row did.

use std::collections::BTreeMap;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::id::{Digest, Timestamp};
use covey_state::key::Key;
use covey_state::machine::output::{RefusedRow, RowWarning};
use covey_state::machine::state_reader::Fault;
use covey_state::row::{Row, RowVersion};
use covey_state::rows::dead_letter::{Arrival, Receipt, ReplayedRow, version_receipt_id};
use covey_state::rows::event::Event;
use covey_state::rows::history;
use covey_state::rows::read::event_of;

use super::decision::{CurrentVersion, Letter, Repeat, Rule, Verdict, Wait, decide};
use super::events::{self, EventChanges};
use super::identity::RowIdentity;
use super::letters::{find_receipt, put_receipts};
use super::write::Origin;
use super::{Batch, Comparison, ValidRow};
use crate::draft::Draft;
use crate::topology::split;

const UNKNOWN_ORDER: &str = "the event has a stored version, and it is unknown which of the two is newer; push the row if it \
                             should be current, or discard the dead letter";

const LATER_PARTIAL: &str = "a later partial update of the event is stored, which might have kept this row's values; push the values \
                             that should be current, or discard the dead letter";

/// The ordinals of the valid rows that are not stored, with their verdicts.
#[derive(Default)]
pub(super) struct Skipped(Vec<(u32, Verdict)>);

/// The state of a command's events and receipts after its earlier rows.
#[derive(Default)]
struct Replay {
    receipts: BTreeMap<Digest, Receipt>,
    /// The events whose current version is one of those rows.
    current: BTreeMap<Key, CurrentVersion>,
    /// The accepted rows by entity, event time, created time and copy number.
    copies: BTreeMap<(usize, Timestamp, Timestamp, u32), Vec<Row>>,
}

/// For a replay, removes the rows that must not be stored from the batch, and writes receipts for all that are settled.
pub(super) fn filter(
    draft: &mut Draft<'_>,
    comparison: Comparison<'_>,
    batch: &mut Batch,
) -> Result<Skipped, Fault> {
    let Comparison {
        write,
        schemas,
        identity,
        ..
    } = comparison;
    let mut skipped = Skipped::default();
    let Origin::Replay(_, letters) = write.origin else {
        return Ok(skipped);
    };
    let positions = schemas.written.stored().event_positions();
    let mut replay = Replay::default();
    for mut valid in std::mem::take(&mut batch.rows) {
        let ordinal = valid.row.ordinal;
        let letter = &letters[ordinal as usize];
        valid.row.producer = letter.producer;
        let id = letter.receipt_id();
        let verdict = if replay.receipts.contains_key(&id) || find_receipt(draft, id)?.is_some() {
            decide(&valid.row, Rule::Replay(Letter::Replayed))
        } else if positions.is_none() {
            replay.decide_copy(identity, &valid, write.copy(ordinal))
        } else {
            let event = event_of(&valid.row, positions.as_deref()).unwrap_or(EntityKey(Vec::new()));
            let event = Key::Event(batch.entities[valid.entity].clone(), schemas.written.id, event);
            replay.decide_version(draft, schemas.head, event, &valid.row, letter, &batch.rows)?
        };
        // A deferred row stays a dead letter, and may be replayed again.
        if !matches!(verdict, Verdict::Deferred(_)) {
            replay.add_receipt(id, Arrival::of((draft.position.index, ordinal)));
        }
        if verdict.is_stored() {
            batch.rows.push(valid);
        } else {
            skipped.0.push((ordinal, verdict));
        }
    }
    put_receipts(draft, replay.receipts);
    Ok(skipped)
}

impl Skipped {
    /// Adds the rows to the command's response.
    pub(super) fn report(self, changes: &mut EventChanges, rejected: &mut Vec<RefusedRow>) {
        for (ordinal, verdict) in self.0 {
            if let Verdict::Deferred(wait) = verdict {
                let reason = if wait == Wait::LaterPartial { LATER_PARTIAL } else { UNKNOWN_ORDER };
                let reason = reason.to_owned();
                rejected.push(RefusedRow { ordinal, reason });
                continue;
            }
            changes.duplicates += 1;
            if verdict == Verdict::Repeat(Repeat::Outdated) {
                changes.warn(RowWarning::Superseded, ordinal);
            }
        }
    }
}

impl Replay {
    fn add_receipt(&mut self, id: Digest, arrival: Arrival) {
        let receipt = Receipt {
            arrival,
            has_letter: false,
        };
        self.receipts.insert(id, receipt);
    }

    /// Skips a row that an upload sent twice. Deduplication compares a command's rows with stored ones, but not with each other.
    fn decide_copy(
        &mut self,
        identity: &RowIdentity,
        ValidRow { entity, row }: &ValidRow,
        copy: u32,
    ) -> Verdict {
        // A row without a copy number is no copy of another.
        if copy == 0 {
            return decide(row, Rule::Replay(Letter::Copy(identity, &[])));
        }
        let key = (*entity, row.event_time, row.created_time, copy);
        let earlier = self.copies.entry(key).or_default();
        let verdict = decide(row, Rule::Replay(Letter::Copy(identity, earlier)));
        if verdict.is_stored() {
            earlier.push(row.clone());
        }
        verdict
    }

    /// Orders a row against the current version of its event. `accepted` has the command's earlier rows.
    fn decide_version(
        &mut self,
        draft: &Draft<'_>,
        head: &InstalledView,
        event: Key,
        row: &Row,
        letter: &ReplayedRow,
        accepted: &[ValidRow],
    ) -> Result<Verdict, Fault> {
        let arrival = first_arrival(draft, letter)?;
        let mut current = self.current_version(draft, &event)?;
        let mut verdict = decide(row, Rule::Replay(Letter::Version { arrival, current }));
        // Whether the current version is partial takes a read, and matters only for a row that it has overtaken.
        if let (Verdict::Repeat(_), Some(version)) = (verdict, &mut current) {
            version.is_partial = is_partial(draft, head, &event, version.row, accepted)?;
            verdict = decide(row, Rule::Replay(Letter::Version { arrival, current }));
        }
        if !verdict.is_stored() || current.is_some_and(|current| current.follows(row)) {
            return Ok(verdict);
        }
        // The row becomes the current version, and keeps its first arrival for later replays.
        let mut version = row.version();
        if let Some(current) = current {
            version.created_time = version.created_time.max(current.row.created_time);
        }
        let position = (version.log_index, version.ordinal);
        let arrival = arrival.unwrap_or(Arrival::of(position));
        self.add_receipt(version_receipt_id(position), arrival);
        self.current.insert(event, current_version(version, arrival));
        Ok(verdict)
    }

    fn current_version(&self, draft: &Draft<'_>, event: &Key) -> Result<Option<CurrentVersion>, Fault> {
        if let Some(current) = self.current.get(event) {
            return Ok(Some(*current));
        }
        let event = draft.get::<Event>(event)?;
        let Some(version) = event.and_then(|event| event.current().map(|version| version.row)) else {
            return Ok(None);
        };
        let position = (version.log_index, version.ordinal);
        let replayed = find_receipt(draft, version_receipt_id(position))?;
        let arrival = replayed.map_or(Arrival::of(position), |receipt| receipt.arrival);
        Ok(Some(current_version(version, arrival)))
    }
}

/// A version that counts as complete until [`is_partial`] has read it.
const fn current_version(row: RowVersion, arrival: Arrival) -> CurrentVersion {
    CurrentVersion {
        row,
        arrival,
        is_partial: false,
    }
}

/// When the rejected row reached this group; `None` if it has no receipt here, and its position is in an unrelated log.
fn first_arrival(draft: &Draft<'_>, letter: &ReplayedRow) -> Result<Option<Arrival>, Fault> {
    let (group, position) = letter.stored_at;
    let arrival = find_receipt(draft, letter.letter)?.map(|receipt| receipt.arrival);
    let is_comparable = split::shares_entry(draft, group, position.0)?;
    Ok(arrival.or(is_comparable.then_some(Arrival::of(position))))
}

/// Whether the current `version` of an event is a partial row. `accepted` has the command's earlier rows.
fn is_partial(
    draft: &Draft<'_>,
    head: &InstalledView,
    event: &Key,
    version: RowVersion,
    accepted: &[ValidRow],
) -> Result<bool, Fault> {
    let Key::Event(entity, ..) = event else {
        return Ok(false);
    };
    if version.log_index == draft.position.index {
        let mut rows = accepted.iter().map(|valid| &valid.row);
        return Ok(rows.any(|row| row.ordinal == version.ordinal && row.partial.is_some()));
    }
    let stored = history::find(draft.view(), (entity, head.id), version)?;
    Ok(stored.is_some_and(|row| row.event_time >= events::oldest(draft, head) && row.partial.is_some()))
}
