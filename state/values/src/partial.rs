//! Partial updates: rows that write only some columns. Since cluster version 4.
//!
//! Without an event key, history stores such a row *sparse*, with nulls in the other columns, so windows count only the values that
//! it wrote. A column's value is that of the newest visible row that wrote it. The current row holds this merge for the whole
//! history, and a point-in-time read computes it for earlier times.
//!
//! With an event key, the row replaces its event, so it is stored *filled* with the values of the previous version.
//!
//! Invariant: merging depends only on the set of rows, not on their order.

use std::cmp::Reverse;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::row::{Row, RowVersion};
use crate::value::Value;

/// Positions of stored columns, as a bitmap without trailing zero bytes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
#[cbor(transparent)]
pub struct ColumnSet(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>);

impl ColumnSet {
    /// Whether it has the column at `position`.
    #[inline]
    pub fn contains(&self, position: usize) -> bool {
        let byte = self.0.get(position / 8);
        byte.is_some_and(|byte| byte & (1 << (position % 8)) != 0)
    }

    /// The positions in ascending order.
    pub fn positions(&self) -> impl Iterator<Item = usize> {
        (0..8 * self.0.len()).filter(|position| self.contains(*position))
    }

    /// Adds a position, and returns whether it is new.
    pub fn insert(&mut self, position: usize) -> bool {
        let is_new = !self.contains(position);
        self.0.resize(self.0.len().max(position / 8 + 1), 0);
        self.0[position / 8] |= 1 << (position % 8);
        is_new
    }
}

impl FromIterator<usize> for ColumnSet {
    fn from_iter<T: IntoIterator<Item = usize>>(positions: T) -> Self {
        let mut set = Self::default();
        for position in positions {
            set.insert(position);
        }
        set
    }
}

/// What distinguishes a partial row from a complete one. Its encoding is stored, so it can never gain a field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partial {
    /// The columns that the row wrote. Columns that are added to the view later are not among them.
    pub written: ColumnSet,
    /// Whether the other columns belong to other rows. If not, they were copied from the previous version of the event.
    pub is_sparse: bool,
    /// In a merged row, the earlier rows that its other values come from, newest first. Empty in history.
    pub kept: Vec<Writer>,
}

/// A row that a merged row has values from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    pub version: RowVersion,
    /// The columns that it wrote; `None` for all.
    pub columns: Option<ColumnSet>,
}

impl Partial {
    /// The stored form.
    pub fn to_bytes(&self) -> Vec<u8> {
        postcard::to_extend(self, Vec::new()).expect("postcard can write numbers and lists")
    }

    /// Reads the stored form; `None` if it is malformed.
    pub fn from_bytes(bytes: &[u8]) -> Option<Box<Self>> {
        postcard::from_bytes(bytes).ok()
    }
}

impl Row {
    /// The marker, if other rows hold some of the entity's values.
    #[inline]
    pub fn sparse(&self) -> Option<&Partial> {
        self.partial.as_deref().filter(|partial| partial.is_sparse)
    }

    /// Whether the row was pushed with a value or an explicit null for this column. A complete row writes every column.
    #[inline]
    pub fn writes(&self, position: usize) -> bool {
        let partial = self.partial.as_ref();
        partial.is_none_or(|partial| partial.written.contains(position))
    }

    /// The version of the row that a column's value belongs to; `None` if no known row wrote the column.
    #[inline]
    pub fn writer_of(&self, position: usize) -> Option<RowVersion> {
        let Some(partial) = self.sparse().filter(|it| !it.written.contains(position)) else {
            return Some(self.version());
        };
        let wrote = |writer: &&Writer| writer.columns.as_ref().is_none_or(|it| it.contains(position));
        partial.kept.iter().find(wrote).map(|writer| writer.version)
    }

    /// The event time from which the age of a column's value is measured.
    #[inline]
    pub fn time_of(&self, position: usize) -> Timestamp {
        let writer = self.writer_of(position);
        writer.map_or(self.event_time, |writer| writer.event_time)
    }

    /// A column's value. Rows of earlier schema versions are shorter.
    pub fn value(&self, position: usize) -> &Value {
        self.values.get(position).unwrap_or(&Value::Null)
    }

    /// Sets a column's value, extending the row if necessary.
    pub fn set_value(&mut self, position: usize, value: Value) {
        if position >= self.values.len() && !value.is_null() {
            self.values.resize(position + 1, Value::Null);
        }
        if let Some(target) = self.values.get_mut(position) {
            *target = value;
        }
    }

    /// Merges a row of history, which may be older or newer, into this row of the same entity.
    pub fn merge(&mut self, other: &Self) {
        let is_newer = other.version() > self.version();
        let newest = if is_newer { other } else { &*self };
        let Some(written) = newest.sparse().map(|partial| partial.written.clone()) else {
            if is_newer {
                self.clone_from(other);
            }
            return;
        };
        for position in 0..self.values.len().max(other.values.len()) {
            if other.writes(position) && self.writer_of(position) < Some(other.version()) {
                self.set_value(position, other.value(position).clone());
            }
        }
        let older = if is_newer { &*self } else { other };
        let older = Writer {
            version: older.version(),
            columns: older.sparse().map(|partial| partial.written.clone()),
        };
        let mut kept = self.partial.take().map(|it| it.kept).unwrap_or_default();
        kept.push(older);
        retain_effective(&mut kept, written.clone());
        if is_newer {
            let values = std::mem::take(&mut self.values);
            *self = Self {
                values,
                partial: None,
                ..*other
            };
        }
        self.partial = Some(Box::new(Partial {
            written,
            is_sparse: true,
            kept,
        }));
    }

    /// Removes the values of a merged row that come from rows before the event time `since`.
    pub fn forget_before(&mut self, since: Timestamp) {
        for position in 0..self.values.len() {
            if !self.writes(position) && self.time_of(position) < since {
                self.values[position] = Value::Null;
            }
        }
        if let Some(partial) = &mut self.partial {
            partial.kept.retain(|writer| writer.version.event_time >= since);
        }
    }

    /// Sets the columns that a partial row does not write to those of the previous version of its event, or to null.
    pub fn keep_values_of(&mut self, previous: Option<&Self>) {
        let width = previous.map_or(0, |row| row.values.len());
        for position in 0..width.max(self.values.len()) {
            if !self.writes(position) {
                let value = previous.map_or(Value::Null, |row| row.value(position).clone());
                self.set_value(position, value);
            }
        }
    }

    /// Whether two rows have the same values in the columns that `self` writes.
    pub fn agrees_with(&self, other: &Self) -> bool {
        let mut positions = 0..self.values.len().max(other.values.len());
        positions.all(|it| !self.writes(it) || self.value(it).same_bits(other.value(it)))
    }
}

/// Sorts writers newest first, and drops those whose columns are all `covered` or written by newer ones.
fn retain_effective(writers: &mut Vec<Writer>, mut covered: ColumnSet) {
    writers.sort_by_key(|writer| Reverse(writer.version));
    if let Some(complete) = writers.iter().position(|writer| writer.columns.is_none()) {
        writers.truncate(complete + 1);
    }
    writers.retain(|writer| {
        let added = |columns: &ColumnSet| columns.positions().filter(|it| covered.insert(*it)).count();
        writer.columns.as_ref().map(added) != Some(0)
    });
}
