//! Writes, evicts, updates and expires dead letters and their receipts.
//!
//! Invariants: [`LetterCounts`] equals the number and size of the dead letters that have a [`LetterDetail`]; a row that a source
//! reads again does not become a second dead letter.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use covey_state::catalog::InstalledView;
use covey_state::id::{Digest, Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::expiry::{DEAD_LETTER_RETENTION_MICROS, Expiry};
use covey_state::machine::output::{CommandOutput, RefusedRow};
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::{check_limit, check_text};
use covey_state::machine::version::ClusterFeature;
use covey_state::record::{DeadLetter, Record};
use covey_state::row::IncomingRow;
use covey_state::rows::dead_letter::{
    Arrival, LETTER_BYTES_MAX, LETTERS_MAX, LetterCounts, LetterDetail, LetterOrigin, LetterPosition,
    LetterUpdate, RECEIPT_BUCKET_MICROS, Receipt, SourcePositions, version_receipt_id,
};

use super::ROWS_MAX;
use super::write::{Origin, Supplied, Write};
use crate::draft::{Draft, PlanResult};

/// What remains to be done after a write's dead letters are stored.
pub(super) struct StoredLetters {
    /// Whether the write added any, which needs [`schedule_expiry`].
    pub(super) has_new: bool,
    /// For [`put_read_receipts`].
    pub(super) receipts: BTreeMap<Digest, Receipt>,
}

/// Stores the `rejected` ones of a write's `rows` as dead letters.
pub(super) fn put(
    draft: &mut Draft<'_>,
    schema: &InstalledView,
    write: &Write<'_>,
    rows: &[IncomingRow],
    rejected: &[RefusedRow],
) -> Result<StoredLetters, Fault> {
    let mut receipts = BTreeMap::new();
    let has_new = match write.origin {
        Origin::Client(_) | Origin::Derivation(_) => {
            let letter = |row: &RefusedRow| (row.ordinal, new_letter(draft, schema, write, rows, row, None));
            let letters = rejected.iter().map(letter).collect();
            put_letters(draft, schema.id, letters)?
        }
        Origin::File(_, read) | Origin::Partition(_, read) => {
            put_read(draft, schema, write, rows, read, rejected, &mut receipts)?
        }
        // These rows are dead letters already.
        Origin::Replay(..) => false,
    };
    Ok(StoredLetters { has_new, receipts })
}

/// Schedules the deletion of the dead letters that this log entry has added.
pub(super) fn schedule_expiry(draft: &mut Draft<'_>, view: ViewId) {
    let letters = Expiry::DeadLetters(view, draft.position.index);
    draft.schedule_deletion(DEAD_LETTER_RETENTION_MICROS, letters);
}

/// Stores the rejected rows of a source, except those that were stored before. Returns whether any is new.
///
/// Collects their receipts for [`put_read_receipts`]. A message that is read again arrives again, like the valid ones around it.
fn put_read(
    draft: &mut Draft<'_>,
    schema: &InstalledView,
    write: &Write<'_>,
    rows: &[IncomingRow],
    read: &SourcePositions,
    rejected: &[RefusedRow],
    receipts: &mut BTreeMap<Digest, Receipt>,
) -> Result<bool, Fault> {
    let view = schema.id;
    let index = draft.position.index;
    let mut letters = Vec::new();
    let is_partition = read.unit.is_partition();
    for row in rejected {
        let origin = LetterOrigin {
            unit: read.unit.clone(),
            position: read.positions[row.ordinal as usize],
            raw: read.raw.get(&row.ordinal).cloned(),
        };
        let id = origin.unit.letter_id(view, origin.position, origin.raw.as_ref());
        let stored = find_receipt(draft, id)?;
        let has_letter = stored.is_some_and(|receipt| receipt.has_letter);
        if receipts.contains_key(&id) || has_letter && !is_partition {
            continue;
        }
        let receipt = Receipt {
            arrival: match stored {
                Some(receipt) if !is_partition => receipt.arrival,
                _ => Arrival::of((index, row.ordinal)),
            },
            has_letter: true,
        };
        receipts.insert(id, receipt);
        if !has_letter {
            letters.push((
                row.ordinal,
                new_letter(draft, schema, write, rows, row, Some(origin)),
            ));
        }
    }
    for row in &read.keyless {
        let stored = find_receipt(draft, row.letter)?;
        if stored.is_none() || is_partition {
            let arrival = Arrival {
                index,
                ordinal: row.ordinal,
                rank: row.rank,
            };
            receipts.entry(row.letter).or_insert(Receipt {
                arrival,
                has_letter: stored.is_some_and(|receipt| receipt.has_letter),
            });
        }
    }
    put_letters(draft, view, letters)
}

/// Stores the receipts of a write, if a source read it. A version that a message has `confirmed` counts as having arrived with that message.
pub(super) fn put_read_receipts(
    draft: &mut Draft<'_>,
    write: &Write<'_>,
    mut receipts: BTreeMap<Digest, Receipt>,
    confirmed: &BTreeMap<LetterPosition, u32>,
) {
    if !matches!(write.origin, Origin::File(..) | Origin::Partition(..)) {
        return;
    }
    for (version, ordinal) in confirmed {
        let receipt = Receipt {
            arrival: Arrival::of((draft.position.index, *ordinal)),
            has_letter: false,
        };
        receipts.insert(version_receipt_id(*version), receipt);
    }
    put_receipts(draft, receipts);
}

/// Handles [`covey_state::Command::UpdateLetters`], and returns how many dead letters it deleted.
pub(crate) fn update_letters(draft: &mut Draft<'_>, update: &LetterUpdate) -> PlanResult {
    check_limit(update.reasons.len(), ROWS_MAX, "dead letters in one command")?;
    let mut removed = BTreeSet::new();
    for (position, reason) in &update.reasons {
        let Some(reason) = reason else {
            removed.insert(*position);
            continue;
        };
        check_text("reasons", reason)?;
        let key = letter_key(update.view, *position);
        if let Some(mut letter) = draft.get::<DeadLetter>(&key)? {
            letter.reason.clone_from(reason);
            draft.put(key, letter);
        }
    }
    let count = remove_letters(draft, update.view, &removed)?;
    Ok(CommandOutput::Number(count as u64))
}

/// Deletes dead letters, and returns how many existed.
pub(crate) fn remove_letters(
    draft: &mut Draft<'_>,
    view: ViewId,
    positions: &BTreeSet<LetterPosition>,
) -> Result<usize, Fault> {
    let before = stored_counts(draft, view)?;
    let mut counts = before;
    let mut removed = 0;
    for position in positions {
        let key = letter_key(view, *position);
        if let Some(letter) = draft.get::<DeadLetter>(&key)? {
            subtract(&mut counts, &letter);
            draft.delete(key);
            removed += 1;
        }
    }
    if counts != before {
        draft.put(Key::LetterCounts(view), counts);
    }
    Ok(removed)
}

/// Deletes the dead letters of the entry with this index. The command of this decision may have changed the counts already.
pub(crate) fn expire_letters(draft: &mut Draft<'_>, view: ViewId, index: u64) -> Result<(), Fault> {
    let key = Key::LetterCounts(view);
    let is_cleared = matches!(draft.pending_change(&key), Some(None));
    if draft.version.supports(ClusterFeature::DeadLetterDetails) && !is_cleared {
        let pending = draft.take_pending(&key).map(LetterCounts::try_from).transpose()?;
        let before = stored_counts(draft, view)?;
        let mut counts = pending.unwrap_or(before);
        visit(draft, view, counts.first.max((index, 0)), |position, letter| {
            if position.0 != index {
                return ControlFlow::Break(());
            }
            counts.expired += subtract(&mut counts, letter);
            ControlFlow::Continue(())
        })?;
        if counts != before {
            draft.put(key, counts);
        }
    }
    draft.delete_range(letter_key(view, (index, 0)), letter_key(view, (index + 1, 0)));
    Ok(())
}

/// Deletes the receipts in the bucket that starts at this time.
pub(crate) fn expire_receipts(draft: &mut Draft<'_>, bucket: Timestamp) {
    let first = |bucket| Key::Receipt(bucket, Digest::new([0; 32]));
    draft.delete_range(first(bucket), first(bucket.plus_micros(1)));
}

/// The newest receipt with this id.
pub(super) fn find_receipt(draft: &Draft<'_>, id: Digest) -> Result<Option<Receipt>, Fault> {
    let found = draft.get_many::<Receipt>(&Receipt::keys(id, draft.now))?;
    Ok(found.into_iter().flatten().next())
}

/// Stores all the receipts of a decision.
pub(super) fn put_receipts(draft: &mut Draft<'_>, receipts: BTreeMap<Digest, Receipt>) {
    if receipts.is_empty() {
        return;
    }
    let bucket = draft.now.floor_to(RECEIPT_BUCKET_MICROS);
    for (id, receipt) in receipts {
        draft.put(Key::Receipt(bucket, id), receipt);
    }
    let due = bucket.plus_micros(2 * RECEIPT_BUCKET_MICROS);
    draft.schedule_deletion(due.micros() - draft.now.micros(), Expiry::Receipts(bucket));
}

fn new_letter(
    draft: &Draft<'_>,
    schema: &InstalledView,
    write: &Write<'_>,
    rows: &[IncomingRow],
    RefusedRow { ordinal, reason }: &RefusedRow,
    origin: Option<LetterOrigin>,
) -> DeadLetter {
    let detail = || LetterDetail {
        is_deletion: write.deleted.contains(ordinal),
        is_partial: write.fault(*ordinal).is_some(),
        copy: write.copy(*ordinal),
        producer: write.request.producer(),
        origin,
        written: match write.supplied() {
            Supplied::Complete { .. } => None,
            Supplied::Partial { kept } => Some(schema.partial_marker(kept).written),
        },
    };
    DeadLetter {
        row: rows[*ordinal as usize].clone(),
        reason: reason.clone(),
        at: draft.now,
        detail: (draft.version.supports(ClusterFeature::DeadLetterDetails))
            .then(detail)
            .map(Box::new),
    }
}

/// Stores dead letters by their position in the command, and evicts old ones. Returns whether there are any.
fn put_letters(draft: &mut Draft<'_>, view: ViewId, letters: Vec<(u32, DeadLetter)>) -> Result<bool, Fault> {
    if letters.is_empty() {
        return Ok(false);
    }
    let index = draft.position.index;
    if draft.version.supports(ClusterFeature::DeadLetterDetails) {
        let mut counts = stored_counts(draft, view)?;
        if counts.stored == 0 {
            counts.first = (index, 0);
        }
        counts.stored += letters.len() as u64;
        counts.bytes += letters.iter().map(|(_, it)| it.size() as u64).sum::<u64>();
        evict(draft, view, &mut counts)?;
        draft.put(Key::LetterCounts(view), counts);
    }
    for (ordinal, letter) in letters {
        draft.put(letter_key(view, (index, ordinal)), letter);
    }
    Ok(true)
}

/// Deletes the oldest dead letters until the counts are within their limits.
fn evict(draft: &mut Draft<'_>, view: ViewId, counts: &mut LetterCounts) -> Result<(), Fault> {
    let fits = |counts: &LetterCounts| counts.stored <= LETTERS_MAX && counts.bytes <= LETTER_BYTES_MAX;
    if fits(counts) {
        return Ok(());
    }
    let mut evicted = Vec::new();
    visit(draft, view, counts.first, |(index, ordinal), letter| {
        counts.evicted += subtract(counts, letter);
        counts.first = (index, ordinal + 1);
        evicted.push(letter_key(view, (index, ordinal)));
        if fits(counts) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    evicted.into_iter().for_each(|key| draft.delete(key));
    Ok(())
}

/// Removes a dead letter from the counts. Returns 1 if it was included, and 0 if it predates them.
fn subtract(counts: &mut LetterCounts, letter: &DeadLetter) -> u64 {
    if letter.detail.is_none() {
        return 0;
    }
    counts.stored = counts.stored.saturating_sub(1);
    counts.bytes = counts.bytes.saturating_sub(letter.size() as u64);
    1
}

/// Visits a view's dead letters, starting at a position.
fn visit(
    draft: &Draft<'_>,
    view: ViewId,
    from: LetterPosition,
    mut visitor: impl FnMut(LetterPosition, &DeadLetter) -> ControlFlow<()>,
) -> Result<(), Fault> {
    draft.scan(&letter_key(view, from), &mut |key, record| match (key, record) {
        (Key::DeadLetter(owner, index, ordinal), Record::DeadLetter(letter)) if owner == view => {
            visitor((index, ordinal), &letter)
        }
        _ => ControlFlow::Break(()),
    })
}

fn stored_counts(draft: &Draft<'_>, view: ViewId) -> Result<LetterCounts, Fault> {
    Ok(draft.get(&Key::LetterCounts(view))?.unwrap_or_default())
}

const fn letter_key(view: ViewId, (index, ordinal): LetterPosition) -> Key {
    Key::DeadLetter(view, index, ordinal)
}
