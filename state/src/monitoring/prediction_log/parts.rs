//! Divides the predictions of a flush among groups, and puts them together again.
//!
//! Invariant: the parts of a flush have the same key in all groups, and each row keeps its position. The order of a log therefore
//! does not depend on the number of groups.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{ServedColumn, ServedRows};
use crate::id::{GroupId, Timestamp};
use crate::value::Value;

/// Describes rows that are one group's part of a flush.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FlushPart {
    /// The index of the entry that stored them; 0 in a command.
    pub log_index: u64,
    /// The position of each row among the rows of all parts.
    pub positions: Vec<u32>,
}

/// Marks a log whose new ids are placed by their slots. It is stored in the home group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct LogSpread {
    /// Whether the home group had predictions or early labels at that time. Their ids stay there.
    #[n(0)]
    pub has_earlier_ids: bool,
}

/// A change to a prediction log. Needs cluster version 3.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum LogCommand {
    /// Makes the home group of this deployment reject predictions and labels that were not routed by id. Returns 1 if it
    /// [has earlier ids](LogSpread::has_earlier_ids), and otherwise 0.
    #[n(0)]
    Spread(#[n(0)] String),
    /// Stores a group's part of a flush.
    #[n(1)]
    Append(#[n(0)] LogBatch),
}

/// One group's part of a flush.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct LogBatch {
    #[n(0)]
    pub deployment: String,
    /// Retention, in microseconds.
    #[n(1)]
    pub kept_micros: i64,
    /// The number of the flush, which takes the place of the log index in [`crate::Key::Served`]. It is the node's time in
    /// microseconds, so it is larger than any log index.
    #[n(2)]
    pub flush: u64,
    /// The predictions.
    #[n(3)]
    pub tables: Vec<LogTable>,
}

/// The predictions for one record.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct LogTable {
    /// Distinguishes the record from all others with the same flush number, including those of other nodes.
    #[n(0)]
    pub ordinal: u32,
    /// The rows, with their [positions](ServedRows::part).
    #[cbor(n(1), with = "super::encoding")]
    pub rows: ServedRows,
}

impl ServedRows {
    /// Divides the rows into parts, given the group of each row. Rows that are a part already keep their positions.
    pub fn scatter(mut self, groups: &[GroupId]) -> BTreeMap<GroupId, Self> {
        let mut parts: BTreeMap<GroupId, Self> = BTreeMap::new();
        let empty = Self::empty_like(self.version.clone(), &self.keys, &self.features);
        let positions = self.take_positions();
        let mut rows = RowSource::new(self);
        for (position, group) in positions.into_iter().zip(groups) {
            let part = parts.entry(*group).or_insert_with(|| empty.clone());
            part.part.get_or_insert_default().positions.push(position);
            rows.move_next(part);
        }
        parts
    }

    /// Merges parts in the order of their positions, and returns the group of each row. Rows that have been removed from the parts
    /// leave no gap. `None` if there is no part, or if their columns differ.
    pub fn gather(parts: Vec<(GroupId, Self)>) -> Option<(Self, Vec<GroupId>)> {
        let (_, first) = parts.first()?;
        let mut merged = Self::empty_like(first.version.clone(), &first.keys, &first.features);
        let mut order = Vec::new();
        let mut sources = Vec::new();
        for (source, (group, mut rows)) in parts.into_iter().enumerate() {
            if !rows.has_columns_of(&merged) {
                return None;
            }
            order.extend(
                rows.take_positions()
                    .into_iter()
                    .map(|position| (position, source)),
            );
            sources.push((group, RowSource::new(rows)));
        }
        order.sort_unstable();
        let mut groups = Vec::with_capacity(order.len());
        for (_, source) in order {
            let (group, rows) = &mut sources[source];
            rows.move_next(&mut merged);
            groups.push(*group);
        }
        Some((merged, groups))
    }

    fn take_positions(&mut self) -> Vec<u32> {
        match self.part.take() {
            Some(part) => part.positions,
            None => (0..).take(self.len()).collect(),
        }
    }

    fn has_columns_of(&self, other: &Self) -> bool {
        let same = |ours: &[ServedColumn], theirs: &[ServedColumn]| {
            let mut pairs = ours.iter().zip(theirs);
            ours.len() == theirs.len()
                && pairs.all(|(our, their)| our.name == their.name && our.data_type == their.data_type)
        };
        self.version == other.version
            && same(&self.keys, &other.keys)
            && same(&self.features, &other.features)
    }
}

/// Rows that are moved to other tables one at a time.
struct RowSource {
    ids: std::vec::IntoIter<String>,
    at: std::vec::IntoIter<Timestamp>,
    scores: std::vec::IntoIter<f64>,
    columns: Vec<std::vec::IntoIter<Value>>,
}

impl RowSource {
    fn new(rows: ServedRows) -> Self {
        let columns = rows.keys.into_iter().chain(rows.features);
        Self {
            ids: rows.ids.into_iter(),
            at: rows.at.into_iter(),
            scores: rows.scores.into_iter(),
            columns: columns.map(|column| column.values.into_iter()).collect(),
        }
    }

    /// Appends the next row to a table with the same columns.
    fn move_next(&mut self, target: &mut ServedRows) {
        target.ids.extend(self.ids.next());
        target.at.extend(self.at.next());
        target.scores.extend(self.scores.next());
        let columns = target.keys.iter_mut().chain(&mut target.features);
        for (column, values) in columns.zip(&mut self.columns) {
            column.values.extend(values.next());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::rows;
    use super::*;

    #[test]
    fn gathered_parts_are_in_their_original_order_without_removed_rows() {
        let groups = [3, 1, 3, 2, 1].map(GroupId::new);
        let mut parts: Vec<_> = rows(5).scatter(&groups).into_iter().collect();
        assert!(parts.iter().all(|(_, part)| part.is_consistent()));
        assert_eq!(
            ServedRows::gather(parts.clone()),
            Some((rows(5), groups.to_vec()))
        );
        let (_, moved) = parts.pop().unwrap();
        parts.extend(moved.scatter(&[4, 3].map(GroupId::new)));
        assert_eq!(ServedRows::gather(parts.clone()).unwrap().0, rows(5));
        parts[0].1.retain_by_mask(&[false, true]);
        let mut expected = rows(5);
        expected.retain_by_mask(&[true, false, true, true, true]);
        assert_eq!(ServedRows::gather(parts.clone()).unwrap().0, expected);
        parts[1].1.features.clear();
        assert_eq!(ServedRows::gather(parts), None);
    }
}
