//! Decides what each decoded row does to the view, and completes the changes that lack values. Pure.
//!
//! Invariants: an event is deleted only if the message key names it, if `before` is known to be complete, or if the view has it.
//! An omitted value is taken only from the version that the change replaces. If the view may differ from the table afterward, the
//! message is a dead letter.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use covey_files::Batch;
use covey_state::Value;
use covey_state::entity::KeyPart;

use super::changes::Changes;
use super::draft::{Draft, Entry, RowKind};
use super::lookup::{Oversized, StoredVersion, StoredVersions};
use crate::kafka::capture::RowImages;

const LOG_WHOLE_ROWS: &str = "log whole rows, in PostgreSQL with REPLICA IDENTITY FULL";

/// What becomes of a row.
#[derive(Debug, Clone)]
pub(super) enum Verdict {
    Keep,
    /// It is not needed.
    Drop,
    Skip(&'static str),
    Reject(String),
    /// It is an update of an unknown row that lacks values. Its rejection outdates no stored row.
    RejectUnknown(String),
    /// It is stored, but a former version may remain under another entity, so its message is also a dead letter.
    KeepUnplaced(String),
    /// It is stored, but a value may be wrong, so its message is also a dead letter.
    KeepUncertain(String),
}

/// The version of an event that a change replaces.
#[derive(Clone, Copy)]
enum Previous<'a> {
    /// An earlier row of the batch.
    Row(usize),
    Stored(&'a StoredVersion),
}

/// The verdicts on a batch, and the values that complete its rows.
#[derive(Default)]
pub(super) struct Resolution {
    pub(super) verdicts: Vec<Verdict>,
    /// By row and column.
    pub(super) copied: BTreeMap<usize, BTreeMap<String, Value>>,
    pub(super) copied_bytes: usize,
    pub(super) images: RowImages,
}

/// Follows the changes of a batch in order.
struct Resolver<'a> {
    changes: &'a Changes<'a>,
    stored: &'a StoredVersions,
    resolution: Resolution,
    /// For each event, its last row with values if there is one, and whether it was deleted since.
    seen: HashMap<&'a [KeyPart], (Option<usize>, bool)>,
    /// The key hash and index of each message that outdates the earlier rows with its key.
    gaps: BTreeSet<(u64, usize)>,
    /// The key hashes of the inserts and updates so far that are dead letters.
    lettered: BTreeSet<u64>,
    /// The row and column of each value that could not be read.
    bad_cells: BTreeSet<(usize, &'a str)>,
}

/// Decides on every row.
pub(super) fn resolve(changes: &Changes<'_>, stored: &StoredVersions) -> Result<Resolution, Oversized> {
    let Draft {
        batch,
        entries,
        events,
        ..
    } = changes.draft;
    let unreadable = batch
        .bad_rows
        .iter()
        .map(|row| entries[row.location.row as usize].message);
    let mut resolver = Resolver {
        changes,
        stored,
        resolution: Resolution::default(),
        seen: HashMap::new(),
        lettered: BTreeSet::new(),
        gaps: unreadable
            .filter_map(|message| Some((events.get(message)?.key, message)))
            .collect(),
        bad_cells: batch
            .bad_cells
            .iter()
            .map(|cell| (cell.row, cell.column.as_str()))
            .collect(),
    };
    for row in 0..batch.rows() {
        let verdict = resolver.decide(row);
        resolver.resolution.verdicts.push(verdict);
        let copied = resolver.resolution.copied.get(&row).into_iter().flatten();
        resolver.resolution.copied_bytes += copied.map(|(_, value)| value.content_bytes()).sum::<usize>();
        let messages = changes.draft.entry(row).message;
        if resolver.resolution.copied_bytes > stored.copied_bytes_max && messages > 0 {
            return Err(Oversized { messages });
        }
    }
    resolver.resolution.images = changes
        .images
        .last()
        .copied()
        .unwrap_or(changes.state.capture.images);
    Ok(resolver.resolution)
}

impl<'a> Resolver<'a> {
    fn decide(&mut self, row: usize) -> Verdict {
        let changes = self.changes;
        let verdict = match changes.draft.entry(row).kind {
            RowKind::Plain => return Verdict::Keep,
            RowKind::Former => return Verdict::Drop,
            RowKind::Tombstone => self.tombstone(row),
            RowKind::Delete => self.deletion(row),
            RowKind::BeforeUpdate => {
                let is_moved = |after: usize| changes.identities[after] != changes.identities[row];
                if changes.successor(row).is_some_and(is_moved) && self.is_real(row) {
                    Verdict::Keep
                } else {
                    Verdict::Drop
                }
            }
            RowKind::Insert => self.complete(row, None),
            RowKind::Rekeyed => self.rekeyed(row),
            RowKind::Update => self.update(row),
        };
        self.note(row, &verdict);
        verdict
    }

    /// Records what a row does to its event.
    fn note(&mut self, row: usize, verdict: &Verdict) {
        let changes = self.changes;
        let Entry { kind, message, .. } = changes.draft.entry(row);
        let is_kept = matches!(
            verdict,
            Verdict::Keep | Verdict::KeepUnplaced(_) | Verdict::KeepUncertain(_)
        );
        if !kind.is_deletion() && !matches!(verdict, Verdict::Keep) {
            let key = changes.event(row).key;
            self.lettered.insert(key);
            if !matches!(verdict, Verdict::KeepUncertain(_)) {
                self.gaps.insert((key, *message));
            }
        }
        if let Some(identity) = changes.identities[row].as_deref()
            && is_kept
        {
            let seen = self.seen.entry(identity).or_default();
            *seen = if kind.is_deletion() { (seen.0, true) } else { (Some(row), false) };
        }
    }

    fn tombstone(&self, row: usize) -> Verdict {
        let draft = self.changes.draft;
        match self.missing_identity(row) {
            None => Verdict::Keep,
            // Debezium sends the deletion itself before the tombstone.
            Some(_) if !draft.events.is_empty() => Verdict::Skip("tombstone"),
            Some(column) => Verdict::Reject(format!(
                "the tombstone's key has no `{column}`, so the event is unknown; add it to the key, or map it in `rename`"
            )),
        }
    }

    fn deletion(&self, row: usize) -> Verdict {
        let changes = self.changes;
        if let Some(column) = self.missing_identity(row) {
            let reason =
                format!("the deleted row has no `{column}`, so the event is unknown; {LOG_WHOLE_ROWS}");
            return Verdict::Reject(reason);
        }
        // An identity of the wrong type is rejected with its value when it is written.
        if changes.identities[row].is_none() || self.is_real(row) {
            return Verdict::Keep;
        }
        Verdict::Reject(format!(
            "the view has no event with {}, and the deletion may have column defaults in place of its values; {LOG_WHOLE_ROWS}",
            self.describe_identity(row)
        ))
    }

    fn update(&mut self, row: usize) -> Verdict {
        let changes = self.changes;
        let is_deleted = |before: &usize| matches!(self.resolution.verdicts[*before], Verdict::Keep);
        let former = changes.predecessor(row).filter(is_deleted);
        let previous = match self.last_version(former.unwrap_or(row)) {
            Some(previous) if former.is_some() || self.is_live(row) => Some(previous),
            _ => None,
        };
        // A replay finds the row that the message itself has stored.
        let has_existed = previous.is_some_and(|previous| match previous {
            Previous::Row(_) => true,
            Previous::Stored(version) => version.created < changes.time(row),
        });
        let is_placed = has_existed || changes.is_placed(row) || changes.identities[row].is_none();
        let current = previous.filter(|previous| !self.is_outdated(*previous, changes.event(row).key, row));
        match self.complete(row, current) {
            Verdict::Reject(reason) if previous.is_none() && is_placed => Verdict::RejectUnknown(reason),
            Verdict::Keep | Verdict::KeepUncertain(_) if !is_placed => Verdict::KeepUnplaced(format!(
                "the update is stored, but the view had no event with {}, so the row may also remain under its former entity; {LOG_WHOLE_ROWS}",
                self.describe_identity(row)
            )),
            verdict => verdict,
        }
    }

    /// An insert that takes the place of a row with another primary key.
    fn rekeyed(&mut self, row: usize) -> Verdict {
        let changes = self.changes;
        let previous = changes
            .predecessor(row)
            .and_then(|former| match changes.event(row).deleted_key {
                Some(key) => self
                    .last_version(former)
                    .filter(|previous| !self.is_outdated(*previous, key, row)),
                None => self.stored.found.get(&former).map(Previous::Stored),
            });
        let verdict = self.complete(row, previous);
        // A null that the former row had may be in doubt, and the dead letter that says so has the former key.
        let has_letter = |key: u64| changes.state.capture.has_gap(key) || self.lettered.contains(&key);
        let has_any_letter = || changes.state.capture.has_gaps() || !self.lettered.is_empty();
        let is_in_doubt = changes
            .event(row)
            .deleted_key
            .map_or_else(has_any_letter, has_letter);
        let was_null = |column: &&String| {
            previous
                .and_then(|it| self.value(it, column))
                .is_none_or(Value::is_null)
        };
        match (verdict, changes.doubtful_nulls(row).find(was_null)) {
            (Verdict::Keep, Some(column)) if is_in_doubt => uncertain(column, "null"),
            (verdict, _) => verdict,
        }
    }

    /// Copies the values that a row lacks from its `before`, or from the previous version.
    fn complete(&mut self, row: usize, previous: Option<Previous<'a>>) -> Verdict {
        let changes = self.changes;
        let Entry { omissions, kind, .. } = changes.draft.entry(row);
        let has_before = *kind == RowKind::Update && changes.images(row) == RowImages::Whole;
        let before = if has_before { changes.predecessor(row).map(Previous::Row) } else { None };
        let mut copied = BTreeMap::new();
        let mut verdict = Verdict::Keep;
        for column in &omissions.unchanged {
            // An omitted value is never empty, but a substitute in `before` may be.
            let known =
                |version: Option<Previous<'a>>| self.value(version?, column).filter(|value| !is_empty(value));
            let Some(value) = known(before).or_else(|| known(previous)) else {
                return Verdict::Reject(format!(
                    "the change omits the unchanged value of `{column}`, and its previous value is not known; {LOG_WHOLE_ROWS}"
                ));
            };
            copied.insert(column.clone(), value.clone());
        }
        for column in changes.doubtful_nulls(row) {
            let outcome = match previous.and_then(|previous| self.value(previous, column)) {
                Some(value) if omitted_bytes(value) > omissions.omitted_bytes_min => {
                    copied.insert(column.clone(), value.clone());
                    "its previous value"
                }
                // Debezium drops the leading zeros of a `varbit`, so a large one can have few bytes.
                Some(Value::Bytes(_)) | None => "null",
                Some(_) => continue,
            };
            verdict = uncertain(column, outcome);
        }
        if !copied.is_empty() {
            self.resolution.copied.insert(row, copied);
        }
        verdict
    }

    /// Whether the identity in a `before` is that of the changed row.
    fn is_real(&self, row: usize) -> bool {
        self.changes.is_trusted(row) || self.is_live(row) && self.last_version(row).is_some()
    }

    /// Whether a row's event has not been deleted in this batch.
    fn is_live(&self, row: usize) -> bool {
        !self.seen(row).is_some_and(|(_, is_deleted)| is_deleted)
    }

    fn seen(&self, row: usize) -> Option<(Option<usize>, bool)> {
        self.seen.get(self.changes.identities[row].as_deref()?).copied()
    }

    /// The last version with values of a row's event.
    fn last_version(&self, row: usize) -> Option<Previous<'a>> {
        let changes = self.changes;
        let stored = self.stored.found.get(&row);
        // Changes between replayed messages may have been stored.
        let is_latest = |earlier: &usize| {
            !changes.state.is_replay || stored.is_none_or(|version| version.created < changes.time(*earlier))
        };
        let earlier = self.seen(row).and_then(|(earlier, _)| earlier).filter(is_latest);
        earlier.map(Previous::Row).or(stored.map(Previous::Stored))
    }

    /// Whether a change with this key, between a version and a row, is missing from the view.
    fn is_outdated(&self, previous: Previous<'_>, key: u64, row: usize) -> bool {
        let Changes { draft, state, .. } = self.changes;
        // Only a replay has gaps after its message, or between its messages.
        let end = if state.is_replay { self.changes.event(row).offset } else { i64::MAX };
        let (first, has_gap) = match previous {
            Previous::Row(earlier) => {
                let mut gaps = state
                    .capture
                    .gap_times(key, self.changes.event(earlier).offset + 1..end);
                (
                    draft.entry(earlier).message + 1,
                    state.is_replay && gaps.next().is_some(),
                )
            }
            Previous::Stored(version) => (0, state.capture.is_outdated(key, version.created, 0..end)),
        };
        let next = self.gaps.range((key, first)..).next();
        has_gap || next.is_some_and(|gap| *gap < (key, draft.entry(row).message))
    }

    /// A version's value in a column, if it is known.
    fn value(&self, version: Previous<'a>, column: &str) -> Option<&Value> {
        match version {
            Previous::Stored(version) => version.values.as_ref()?.get(column),
            Previous::Row(row) if self.bad_cells.contains(&(row, column)) => None,
            Previous::Row(row) => {
                let copied = self
                    .resolution
                    .copied
                    .get(&row)
                    .and_then(|copied| copied.get(column));
                copied.or_else(|| cell(&self.changes.draft.batch, row, column))
            }
        }
    }

    fn missing_identity(&self, row: usize) -> Option<&String> {
        let Draft { batch, identity, .. } = self.changes.draft;
        identity
            .iter()
            .find(|column| cell(batch, row, column).is_none_or(Value::is_null))
    }

    fn describe_identity(&self, row: usize) -> String {
        let Draft { batch, identity, .. } = self.changes.draft;
        let part =
            |column: &String| format!("`{column}` {}", cell(batch, row, column).unwrap_or(&Value::Null));
        identity.iter().map(part).collect::<Vec<_>>().join(" and ")
    }
}

fn uncertain(column: &str, outcome: &str) -> Verdict {
    Verdict::KeepUncertain(format!(
        "`{column}` is null, which may stand for a large unchanged value, so the change is stored with {outcome}; {LOG_WHOLE_ROWS}"
    ))
}

fn cell<'a>(batch: &'a Batch, row: usize, column: &str) -> Option<&'a Value> {
    batch.column(column).map(|values| &values[row])
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => matches!(text.as_str(), "" | "{}" | "[]"),
        Value::Bytes(bytes) => bytes.is_empty(),
        Value::List(list) => list.values().next().is_none(),
        _ => false,
    }
}

/// The size in PostgreSQL of a value for which Debezium may have no placeholder: an array, a decimal, a bit string, or a type that
/// it writes as a struct. Otherwise 0. It is an upper bound, except for a bit string.
fn omitted_bytes(value: &Value) -> usize {
    const HEADER_BYTES: usize = 24;
    const BITS_HEADER_BYTES: usize = 8;
    // Decimals without a declared scale, PostGIS values and sparse vectors, as JSON text.
    const STRUCTS: [&str; 4] = [r#"{"scale":"#, r#"{"wkb":"#, r#"{"dimensions":"#, r#"{"srid":"#];
    let is_base64 = |it: u8| it.is_ascii_alphanumeric() || b"+/=".contains(&it);
    match value {
        Value::List(list) => HEADER_BYTES + value.content_bytes() + 8 * list.values().count(),
        Value::Vector(vector) => HEADER_BYTES + 16 * usize::from(vector.dimension()),
        Value::String(text) if text.starts_with('[') => HEADER_BYTES + 4 * text.len(),
        Value::String(text) if STRUCTS.iter().any(|it| text.starts_with(it)) => HEADER_BYTES + text.len(),
        Value::String(text) if text.bytes().all(|it| b"0123456789.-".contains(&it)) => text.len() / 2,
        Value::String(text) if text.len().is_multiple_of(2) && text.bytes().all(is_base64) => {
            BITS_HEADER_BYTES + text.len() * 3 / 4
        }
        Value::Bytes(bytes) => BITS_HEADER_BYTES + bytes.len(),
        _ => 0,
    }
}
