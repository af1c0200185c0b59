//! Decides which valid rows of replayed dead letters are stored.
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

use super::events::{self, EventChanges};
use super::identity::{Relation, RowIdentity};
use super::letters::{find_receipt, put_receipts};
use super::{Batch, ValidRow};
use crate::draft::Draft;
use crate::topology::split;

const UNKNOWN_ORDER: &str = "the event has a stored version, and it is unknown which of the two is newer; push the row if it \
                             should be current, or discard the dead letter";

const LATER_PARTIAL: &str = "a later partial update of the event is stored, which might have kept this row's values; push the values \
                             that should be current, or discard the dead letter";

/// The valid rows that are not stored, by position in the command.
#[derive(Default)]
pub(super) struct Skipped(Vec<(u32, Skip)>);

/// Why a valid row is not stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Skip {
    /// It was replayed before, or is a copy of another replayed row.
    Present,
    /// A later version of its event is stored.
    Superseded,
    /// It stays a dead letter for this reason, because its place among the event's versions is unknown or taken.
    Unordered(&'static str),
}

/// The state of a command's events and receipts after its earlier rows.
#[derive(Default)]
struct Replay {
    receipts: BTreeMap<Digest, Receipt>,
    /// The current version of each event, and its original arrival.
    current: BTreeMap<Key, (RowVersion, Arrival)>,
    /// The stored rows by entity, event time, created time and copy number.
    copies: BTreeMap<(usize, Timestamp, Timestamp, u32), Vec<Row>>,
}

/// Removes the rows that must not be stored from the batch, and writes receipts for all that are settled.
pub(super) fn filter(
    draft: &mut Draft<'_>,
    schema: &InstalledView,
    head: &InstalledView,
    identity: &RowIdentity,
    batch: &mut Batch,
    (replayed, copies): (&[ReplayedRow], &[u32]),
) -> Result<Skipped, Fault> {
    let positions = schema.stored().event_positions();
    let mut replay = Replay::default();
    let mut skipped = Skipped::default();
    for mut valid in std::mem::take(&mut batch.rows) {
        let ordinal = valid.row.ordinal;
        let origin = &replayed[ordinal as usize];
        valid.row.producer = origin.producer;
        let id = origin.receipt_id();
        let skip = if replay.receipts.contains_key(&id) || find_receipt(draft, id)?.is_some() {
            Some(Skip::Present)
        } else if positions.is_none() {
            replay.check_copy(
                identity,
                &valid,
                copies.get(ordinal as usize).copied().unwrap_or(0),
            )
        } else {
            let event = event_of(&valid.row, positions.as_deref()).unwrap_or(EntityKey(Vec::new()));
            let key = Key::Event(batch.entities[valid.entity].clone(), schema.id, event);
            match replay.check_order(draft, key.clone(), &valid.row, origin)? {
                Some(Skip::Superseded) if replay.ends_partial(draft, head, &key, &batch.rows)? => {
                    Some(Skip::Unordered(LATER_PARTIAL))
                }
                skip => skip,
            }
        };
        if !matches!(skip, Some(Skip::Unordered(_))) {
            replay.add_receipt(id, Arrival::of((draft.position.index, ordinal)));
        }
        match skip {
            Some(skip) => skipped.0.push((ordinal, skip)),
            None => batch.rows.push(valid),
        }
    }
    put_receipts(draft, replay.receipts);
    Ok(skipped)
}

impl Skipped {
    /// Adds the rows to the command's response.
    pub(super) fn report(self, changes: &mut EventChanges, rejected: &mut Vec<RefusedRow>) {
        for (ordinal, skip) in self.0 {
            match skip {
                Skip::Present => changes.duplicates += 1,
                Skip::Superseded => {
                    changes.duplicates += 1;
                    changes.warn(RowWarning::Superseded, ordinal);
                }
                Skip::Unordered(reason) => rejected.push(RefusedRow {
                    ordinal,
                    reason: reason.to_owned(),
                }),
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
    fn check_copy(
        &mut self,
        identity: &RowIdentity,
        ValidRow { entity, row }: &ValidRow,
        copy: u32,
    ) -> Option<Skip> {
        if copy == 0 {
            return None;
        }
        let key = (*entity, row.event_time, row.created_time, copy);
        let earlier = self.copies.entry(key).or_default();
        let is_same = |other: &Row| {
            let producers = other.producer.zip(row.producer);
            producers.is_none_or(|(left, right)| left == right)
                && identity.compare(other, row) == Relation::Same
        };
        if earlier.iter().any(is_same) {
            return Some(Skip::Present);
        }
        earlier.push(row.clone());
        None
    }

    /// Compares a row with the current version of its event: by created time if they have their own, and otherwise by arrival.
    fn check_order(
        &mut self,
        draft: &Draft<'_>,
        event: Key,
        row: &Row,
        origin: &ReplayedRow,
    ) -> Result<Option<Skip>, Fault> {
        let (group, position) = origin.stored_at;
        let arrival = find_receipt(draft, origin.letter)?.map(|receipt| receipt.arrival);
        let is_comparable = split::shares_entry(draft, group, position.0)?;
        let arrival = arrival.or(is_comparable.then_some(Arrival::of(position)));
        let mut version = row.version();
        if let Some((current, current_arrival)) = self.current_version(draft, &event)? {
            let has_own_time = |version: &RowVersion| version.created_time != version.event_time;
            if has_own_time(&version) && version.created_time < current.created_time {
                return Ok(None);
            }
            let is_newer = has_own_time(&version)
                && has_own_time(&current)
                && version.created_time > current.created_time;
            match arrival {
                _ if is_newer => {}
                Some(arrival) if arrival >= current_arrival => {}
                Some(_) => return Ok(Some(Skip::Superseded)),
                None => return Ok(Some(Skip::Unordered(UNKNOWN_ORDER))),
            }
            version.created_time = version.created_time.max(current.created_time);
        }
        let position = (version.log_index, version.ordinal);
        let arrival = arrival.unwrap_or(Arrival::of(position));
        self.add_receipt(version_receipt_id(position), arrival);
        self.current.insert(event, (version, arrival));
        Ok(None)
    }

    /// Whether the current version of an event is a partial row. `accepted` has the command's earlier rows.
    fn ends_partial(
        &self,
        draft: &Draft<'_>,
        head: &InstalledView,
        event: &Key,
        accepted: &[ValidRow],
    ) -> Result<bool, Fault> {
        let (Key::Event(entity, ..), Some((version, _))) = (event, self.current_version(draft, event)?)
        else {
            return Ok(false);
        };
        if version.log_index == draft.position.index {
            let mut rows = accepted.iter().map(|valid| &valid.row);
            return Ok(rows.any(|row| row.ordinal == version.ordinal && row.partial.is_some()));
        }
        let stored = history::find(draft.view(), (entity, head.id), version)?;
        Ok(stored.is_some_and(|row| row.event_time >= events::oldest(draft, head) && row.partial.is_some()))
    }

    fn current_version(
        &self,
        draft: &Draft<'_>,
        event: &Key,
    ) -> Result<Option<(RowVersion, Arrival)>, Fault> {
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
        Ok(Some((version, arrival)))
    }
}
