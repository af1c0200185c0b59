//! What the change events of a batch show by themselves, and so which stored versions they depend on. Pure.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::entity::KeyPart;
use covey_state::{Timestamp, Value};

use super::draft::{CREATED_TIME, Draft, PartitionState, RowKind};
use super::events::EventFacts;
use super::lookup::{Lookup, Position, StoredVersions};
use crate::kafka::capture::RowImages;
use crate::kafka::debezium::{Evidence, is_zero_text};

/// The rows of a draft, with what the partition's state adds to them.
pub(super) struct Changes<'a> {
    pub(super) draft: &'a Draft,
    pub(super) state: &'a PartitionState,
    /// Each row's identity, unless a part is missing.
    pub(super) identities: Vec<Option<Vec<KeyPart>>>,
    /// What the database is known to log as of each message.
    pub(super) images: Vec<RowImages>,
    /// The columns whose type is known to have a placeholder, so that their nulls are real.
    pub(super) marked: BTreeSet<&'a str>,
}

impl<'a> Changes<'a> {
    pub(super) fn new(draft: &'a Draft, state: &'a PartitionState) -> Self {
        let columns: Vec<Option<&[Value]>> = draft
            .identity
            .iter()
            .map(|name| draft.batch.column(name))
            .collect();
        let identity = |row: usize| match draft.entry(row).kind {
            RowKind::Plain => None,
            _ => columns.iter().map(|values| (*values)?[row].key_part()).collect(),
        };
        let images = draft.events.iter().scan(state.capture.images, |images, event| {
            *images = images.after(event.evidence);
            Some(*images)
        });
        let omissions = || draft.entries.iter().map(|entry| &entry.omissions);
        let mut marked: BTreeSet<&str> = omissions().flat_map(|it| &it.nulls).map(String::as_str).collect();
        marked.retain(|column| state.capture.is_marked(column));
        marked.extend(omissions().flat_map(|it| &it.unchanged).map(String::as_str));
        Self {
            marked,
            draft,
            state,
            identities: (0..draft.batch.rows()).map(identity).collect(),
            images: images.collect(),
        }
    }

    /// The stored versions that the rows depend on, in their order. A table that logs whole rows needs almost none.
    pub(super) fn lookups(&self) -> Vec<Lookup> {
        let lookup = |row: usize| {
            let entry = self.draft.entry(row);
            let (needs_values, needs_existence) = match entry.kind {
                RowKind::Insert if self.own_time(row).is_some() => (false, true),
                RowKind::Plain | RowKind::Tombstone | RowKind::Insert | RowKind::Rekeyed => return None,
                RowKind::Delete => (false, !self.is_trusted(row)),
                RowKind::Former => (self.lacks_values(self.successor(row)?), false),
                RowKind::BeforeUpdate => {
                    let after = self
                        .successor(row)
                        .filter(|after| self.identities[*after] != self.identities[row])?;
                    (self.lacks_values(after), !self.is_trusted(row))
                }
                RowKind::Update => (self.lacks_values(row), !self.is_placed(row)),
            };
            let position = match entry.kind == RowKind::Former && self.event(row).deleted_key.is_none() {
                true => Position::DeletedSince(entry.at?),
                false if entry.kind == RowKind::Insert => Position::First,
                // A replayed change outranks the versions of its own transaction that have no later created time.
                false if self.state.is_replay => Position::Before(self.time(row).plus_micros(2)),
                false => Position::Before(self.time(row)),
            };
            if !needs_values && !needs_existence {
                return None;
            }
            let identity = self.identities[row].as_ref()?;
            Some(Lookup {
                row,
                message: entry.message,
                identity: identity.clone(),
                needs_values,
                position,
            })
        };
        (0..self.identities.len()).filter_map(lookup).collect()
    }

    /// The table's created times for the snapshot rows that begin their events, by message. They make the table's past visible to
    /// point-in-time reads. Any other row must follow the versions that the view has.
    pub(super) fn snapshot_times(&self, stored: &StoredVersions) -> BTreeMap<u64, Timestamp> {
        let mut seen = BTreeSet::new();
        let mut times = BTreeMap::new();
        if !self.draft.events.iter().any(|event| event.is_snapshot) {
            return times;
        }
        for (row, identity) in self.identities.iter().enumerate() {
            if seen.insert(identity) && identity.is_some() && !stored.found.contains_key(&row) {
                times.extend(
                    self.own_time(row)
                        .map(|at| (self.draft.entry(row).message as u64, at)),
                );
            }
        }
        times
    }

    /// The created time that the table has for a row of a snapshot.
    fn own_time(&self, row: usize) -> Option<Timestamp> {
        match self.draft.batch.column(CREATED_TIME)?[row] {
            Value::Timestamp(at) if self.event(row).is_snapshot => Some(at),
            _ => None,
        }
    }

    pub(super) fn event(&self, row: usize) -> &EventFacts {
        &self.draft.events[self.draft.entry(row).message]
    }

    pub(super) fn images(&self, row: usize) -> RowImages {
        self.images[self.draft.entry(row).message]
    }

    /// The earliest created time that a row can get.
    pub(super) fn time(&self, row: usize) -> Timestamp {
        let time = self.state.clock.next(self.draft.entry(row).at);
        time.unwrap_or(Timestamp::from_micros(i64::MAX / 2))
    }

    /// The row with the earlier state of the same message.
    pub(super) fn predecessor(&self, row: usize) -> Option<usize> {
        row.checked_sub(1)
            .filter(|earlier| self.successor(*earlier).is_some())
    }

    pub(super) fn successor(&self, row: usize) -> Option<usize> {
        let is_same = |next: &usize| self.draft.entry(*next).message == self.draft.entry(row).message;
        Some(row + 1).filter(|next| *next < self.identities.len() && is_same(next))
    }

    /// Whether the identity in a `before` is real, whatever the view has. A zero may be a substitute even in the message key.
    pub(super) fn is_trusted(&self, row: usize) -> bool {
        let is_zero = |part: &KeyPart| match part {
            KeyPart::Int64(number) => *number == 0,
            KeyPart::String(text) => is_zero_text(text),
        };
        let event = self.event(row);
        self.identities[row].as_ref().is_some_and(|identity| {
            event.evidence == Evidence::OtherDatabase
                || (event.is_keyed || self.images(row) == RowImages::Whole) && !identity.iter().any(is_zero)
        })
    }

    /// Whether an update shows which event it replaces, whatever the view has.
    pub(super) fn is_placed(&self, row: usize) -> bool {
        let names_event = |before: usize| {
            self.identities[before] == self.identities[row]
                || self.is_trusted(before)
                || self.identities[before].is_none() && self.images(row) == RowImages::Whole
        };
        self.event(row).is_keyed || self.predecessor(row).is_some_and(names_event)
    }

    /// The null columns of an update that may be unchanged instead.
    pub(super) fn doubtful_nulls(&self, row: usize) -> impl Iterator<Item = &String> {
        let nulls = &self.draft.entry(row).omissions.nulls;
        let is_whole = self.images(row) == RowImages::Whole;
        nulls
            .iter()
            .filter(move |column| !is_whole && !self.marked.contains(column.as_str()))
    }

    pub(super) fn lacks_values(&self, row: usize) -> bool {
        !self.draft.entry(row).omissions.unchanged.is_empty() || self.doubtful_nulls(row).next().is_some()
    }
}
