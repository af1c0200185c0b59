//! Decides whether a pushed row is the same event as a stored one, independently of their schema versions.
//!
//! For example, a view gains a `country` column, and a file that was stored before is uploaded again. Without the column, each row is the
//! [same](Relation::Same) as its stored one. With it, each row [fills](Relation::Fills) its stored one. Neither doubles a count.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use covey_state::catalog::InstalledView;
use covey_state::key::Key;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::version::{ClusterFeature, ClusterVersion};
use covey_state::record::Record;
use covey_state::row::Row;
use covey_state::rows::event_rules::Writer;
use covey_state::value::{DataType, Value};

use super::write::{Supplied, Write};
use crate::draft::Draft;

/// How a pushed row relates to a stored row with the same entity and timestamps, from closest to most distant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Relation {
    /// It adds no information.
    Same,
    /// It adds values that the stored row was written without.
    Fills,
    /// They differ only by explicit nulls in added columns. They count as two events, which may be unintended.
    Ambiguous,
    /// It is another event.
    Different,
}

/// Compares the rows of one command with stored rows.
pub(super) struct RowIdentity {
    /// Before cluster version 3, a missing value is a null.
    version: ClusterVersion,
    /// See [`Key::Omissions`].
    omissions: BTreeMap<usize, u64>,
    /// The number of columns that the view was created with.
    original_columns: usize,
    /// The added and dropped columns that the command has no values for.
    absent: BTreeSet<usize>,
    /// Set if the stream has [rules](covey_state::rows::event_rules). They store one row as several partial versions.
    writer: Option<Writer>,
}

impl RowIdentity {
    /// Records the positions of the columns that the client did not send. Partial rows record them themselves.
    pub(super) fn new(
        draft: &mut Draft<'_>,
        schema: &InstalledView,
        write: &Write<'_>,
    ) -> Result<Self, Fault> {
        let columns = &schema.stored().columns;
        let mut original_columns = columns.len();
        let key = Key::Omissions(schema.id);
        let mut omissions = BTreeMap::new();
        if schema.schema_version > 1 {
            omissions = draft.get(&key)?.unwrap_or_default();
            draft.scan(&Key::Schema(schema.id, 0), &mut |_, record| {
                if let Record::View(first) = record {
                    original_columns = first.stored().columns.len();
                }
                ControlFlow::Break(())
            })?;
        }
        let is_absent =
            |it: &usize| *it >= original_columns || columns.get(*it).is_some_and(|it| it.is_dropped());
        let absent: BTreeSet<usize> = match write.supplied() {
            Supplied::Complete { unsent } => unsent.iter().copied().filter(is_absent).collect(),
            Supplied::Partial { .. } => BTreeSet::new(),
        };
        // Trailing values are trimmed instead.
        let last = (0..columns.len()).rfind(|it| !absent.contains(it)).unwrap_or(0);
        if absent.range(..last).next().is_some() {
            omissions.extend(
                absent
                    .range(..last)
                    .map(|position| (*position, draft.position.index)),
            );
            draft.put(key, omissions.clone());
        }
        Ok(Self {
            version: draft.version,
            omissions,
            original_columns,
            absent,
            writer: write.rules().map(|it| it.writer),
        })
    }

    /// For a write that sends every column, to a view that was created with this many.
    #[cfg(test)]
    pub(super) const fn with_original_columns(original_columns: usize) -> Self {
        Self {
            version: ClusterVersion::CURRENT,
            omissions: BTreeMap::new(),
            original_columns,
            absent: BTreeSet::new(),
            writer: None,
        }
    }

    /// Removes trailing absent values, so that a later push can tell them from nulls.
    pub(super) fn trim(&self, values: &mut Vec<Value>) {
        while values.last().is_some_and(Value::is_null) && self.absent.contains(&(values.len() - 1)) {
            values.pop();
        }
    }

    /// Compares the values of two rows.
    pub(super) fn compare(&self, stored: &Row, pushed: &Row) -> Relation {
        if pushed.partial.is_some() && self.writer == Some(Writer::Source) {
            return if pushed.agrees_with(stored) { Relation::Same } else { Relation::Different };
        }
        if pushed.partial.is_some() || (stored.partial.is_some() && self.writer.is_none()) {
            return compare_partial(stored, pushed);
        }
        let mut relation = Relation::Same;
        for position in 0..stored.values.len().max(pushed.values.len()) {
            relation = relation.max(self.compare_column(stored, pushed, position));
            if relation == Relation::Different {
                break;
            }
        }
        relation
    }

    fn compare_column(&self, stored: &Row, pushed: &Row, position: usize) -> Relation {
        let [old, new] = [stored, pushed].map(|row| row.values.get(position).unwrap_or(&Value::Null));
        if old.same_bits(new) || self.absent.contains(&position) {
            return Relation::Same;
        }
        if self.version.lacks(ClusterFeature::Revisions) {
            return Relation::Different;
        }
        let was_omitted = old.is_null()
            && self
                .omissions
                .get(&position)
                .is_some_and(|last| stored.log_index <= *last);
        let was_rounded = stored.schema_version < pushed.schema_version
            && matches!((old, new), (Value::Float32(_), Value::Float64(_)))
            && new
                .stored_as(DataType::Float32)
                .is_some_and(|rounded| rounded.same_bits(old));
        if position >= pushed.values.len() {
            Relation::Same
        } else if position >= stored.values.len() || was_omitted || was_rounded {
            Relation::Fills
        } else if position >= self.original_columns && (old.is_null() || new.is_null()) {
            Relation::Ambiguous
        } else {
            Relation::Different
        }
    }
}

/// A partial row repeats only a row that writes the same values to the same columns.
fn compare_partial(stored: &Row, pushed: &Row) -> Relation {
    let has = |row: &Row, position: usize| position < row.values.len() && row.writes(position);
    let mut positions = 0..stored.values.len().max(pushed.values.len());
    if positions.all(|it| has(stored, it) == has(pushed, it)) && pushed.agrees_with(stored) {
        Relation::Same
    } else {
        Relation::Different
    }
}

/// Copies the values of `pushed` into `stored`, which it [fills](Relation::Fills).
pub(super) fn fill(stored: &mut Row, pushed: Row) {
    stored.schema_version = pushed.schema_version;
    stored
        .values
        .resize(stored.values.len().max(pushed.values.len()), Value::Null);
    for (target, value) in stored.values.iter_mut().zip(pushed.values) {
        if !value.is_null() {
            *target = value;
        }
    }
}
