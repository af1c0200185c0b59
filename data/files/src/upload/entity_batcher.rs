//! Rearranges the batches of a large input, so that each holds many rows of few entities. A group then writes an entity's latest
//! row, blocks and tiles once for many rows.
//!
//! Rows are appended to the **lane** of their entity's slot, and a lane is released when it fills a request. Slots also determine
//! groups, so a lane's rows go to few groups. A small input passes through unchanged.
//!
//! Invariant: every row is released once, and the rows of an entity are released in the order of the input.

pub(crate) mod column;
mod compact_batch;
mod encoding;
mod lane;
mod lanes;
mod spilling;

use covey_values::Value;
use covey_values::slot::slot_of_values;

use crate::batch::Batch;

pub use compact_batch::CompactBatch;
pub use lane::Lane;
use lanes::Lanes;
pub use lanes::SlotClass;
pub use spilling::{RowSink, SpillingBatcher};

/// The maximum number of lanes.
pub const LANES_MAX: usize = 128;
/// The typical memory of a full lane.
pub const LANE_BYTES: usize = 2 << 20;
/// Consecutive batches with the same columns are rearranged once they exceed this many rows or this much memory.
const HELD_ROWS_MAX: usize = 50_000;
const HELD_BYTES_MAX: usize = 16 << 20;

/// A batch with the data that follows its rows.
#[derive(Debug)]
pub struct TaggedBatch<T> {
    /// The rows.
    pub batch: Batch,
    /// What the rows have in common, such as their file.
    pub tag: T,
}

/// Rows to send.
#[derive(Debug)]
pub enum Released<T> {
    /// A batch as it was added.
    Unchanged(TaggedBatch<T>),
    /// Rows of these slots. They must be written after the earlier rows of those slots and after unchanged batches.
    Lane(SlotClass, Lane<T>),
}

/// Collects rows by entity, in bounded memory. Pure.
#[derive(Debug)]
pub struct EntityBatcher<T> {
    keys: Vec<String>,
    lane_count: usize,
    /// The columns of all collected rows.
    names: Vec<String>,
    /// The first batches, while the input may still turn out to be small.
    held: Vec<TaggedBatch<T>>,
    held_bytes: usize,
    /// `None` while batches are held.
    lanes: Option<Lanes<T>>,
}

impl<T: Clone + PartialEq> EntityBatcher<T> {
    /// A batcher for a view with these join keys. `lanes` is rounded down to a power of two, at most [`LANES_MAX`].
    pub fn new(keys: Vec<String>, lanes: usize) -> Self {
        Self {
            keys,
            lane_count: 1 << lanes.clamp(1, LANES_MAX).ilog2(),
            names: Vec::new(),
            held: Vec::new(),
            held_bytes: 0,
            lanes: None,
        }
    }

    /// Adds a batch, and returns the rows that are ready.
    pub fn add(&mut self, added: TaggedBatch<T>) -> Vec<Released<T>> {
        let mut released = Vec::new();
        // A missing column differs from a column of nulls, so such rows cannot share a request.
        if added.batch.names != self.names {
            released = self.drain();
            self.names.clone_from(&added.batch.names);
        }
        if self.lanes.is_none() {
            self.held_bytes +=
                added.batch.rows() * self.names.len() * size_of::<Value>() + added.batch.bytes();
        }
        self.held.push(added);
        let rows: usize = self.held.iter().map(|held| held.batch.rows()).sum();
        if self.lanes.is_none() && rows <= HELD_ROWS_MAX && self.held_bytes <= HELD_BYTES_MAX {
            return released;
        }
        self.held_bytes = 0;
        let new = || Lanes::new(SlotClass::ALL, self.lane_count, &self.names);
        let lanes = self.lanes.get_or_insert_with(new);
        for TaggedBatch { batch, tag } in self.held.drain(..) {
            let slots = slots(&batch, &self.keys);
            let full = lanes.add(Lane::from_batch(batch, tag, &slots));
            released.extend(full.into_iter().map(|(class, lane)| Released::Lane(class, lane)));
        }
        released
    }

    /// Returns all remaining rows.
    pub fn drain(&mut self) -> Vec<Released<T>> {
        self.held_bytes = 0;
        let lanes = self.lanes.take().into_iter().flat_map(Lanes::finish);
        let held = self.held.drain(..).map(Released::Unchanged);
        held.chain(lanes.map(|(class, lane)| Released::Lane(class, lane)))
            .collect()
    }

    /// The approximate memory of the collected rows.
    pub fn bytes(&self) -> usize {
        self.held_bytes + self.lanes.as_ref().map_or(0, Lanes::bytes)
    }
}

/// The slot of each row. Invalid parts of a key are ignored: such a row is rejected, whatever its lane.
fn slots(batch: &Batch, keys: &[String]) -> Vec<u16> {
    let columns: Vec<&[Value]> = keys.iter().filter_map(|name| batch.column(name)).collect();
    let mut buffer = Vec::new();
    let slot = |row: usize| slot_of_values(columns.iter().map(|column| &column[row]), &mut buffer);
    (0..batch.rows()).map(slot).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::ops::Range;

    use super::*;
    use crate::batch::RowLocation;

    /// Every thousandth value is invalid.
    fn value(row: u64) -> Value {
        match row % 1_000 {
            0 => Value::String(format!("bad {row}")),
            1 => Value::Null,
            _ => Value::Float64(row as f64),
        }
    }

    pub(super) fn batch(column: &str, rows: Range<u64>, cards: u64) -> TaggedBatch<u64> {
        let key = |row: u64| Value::String(format!("card-{}", row % cards));
        let mut batch = Batch {
            names: vec!["card".to_owned(), column.to_owned()],
            columns: vec![rows.clone().map(key).collect(), rows.clone().map(value).collect()],
            locations: rows
                .clone()
                .map(|row| RowLocation { row, line: row + 2 })
                .collect(),
            ..Batch::default()
        };
        for (position, row) in rows.clone().enumerate().filter(|(_, row)| row % 1_000 == 0) {
            batch.mark_invalid(position, column, &row.to_string());
        }
        TaggedBatch {
            batch,
            tag: rows.start / 10_000,
        }
    }

    #[test]
    fn small_input_is_unchanged() {
        let mut batcher = EntityBatcher::new(vec!["card".to_owned()], LANES_MAX);
        assert!(batcher.add(batch("a", 0..10, 50)).is_empty());
        let [first, second] = [batcher.add(batch("b", 10..20, 50)), batcher.drain()];
        assert!(matches!(&first[..], [Released::Unchanged(it)] if it.batch == batch("a", 0..10, 50).batch));
        assert!(matches!(&second[..], [Released::Unchanged(it)] if it.batch == batch("b", 10..20, 50).batch));
    }

    /// Checks that every row is released once, with its data and in its entity's order. Returns the requests of each card.
    pub(super) fn check_rows(
        released: Vec<Released<u64>>,
        count: u64,
        cards: u64,
    ) -> BTreeMap<u64, BTreeSet<usize>> {
        let mut by_card: BTreeMap<u64, (SlotClass, Vec<u64>)> = BTreeMap::new();
        let mut requests: BTreeMap<u64, BTreeSet<usize>> = BTreeMap::new();
        for (request, rows) in released.into_iter().enumerate() {
            let (class, (batch, tags)) = match rows {
                Released::Lane(class, lane) => (class, lane.into_parts()),
                Released::Unchanged(rows) => (SlotClass::ALL, (rows.batch, vec![(usize::MAX, rows.tag)])),
            };
            for (position, RowLocation { row, line }) in batch.locations.iter().copied().enumerate() {
                let card = Value::String(format!("card-{}", row % cards));
                assert_eq!((&batch.columns[0][position], line), (&card, row + 2));
                assert_eq!(batch.columns[1][position], value(row));
                assert_eq!(
                    tags.iter().find(|(end, _)| position < *end).unwrap().1,
                    row / 10_000
                );
                let error = (row % 1_000 == 0).then(|| format!("column `a`: {row}"));
                assert_eq!(batch.row_error(position), error);
                let (first_class, rows) = by_card.entry(row % cards).or_insert((class, Vec::new()));
                assert!(first_class.overlaps(class));
                rows.push(row);
                requests.entry(row % cards).or_default().insert(request);
            }
        }
        assert_eq!(by_card.len() as u64, cards);
        for (card, (_, rows)) in by_card {
            assert_eq!(rows, (card..count).step_by(cards as usize).collect::<Vec<_>>());
        }
        requests
    }

    #[test]
    fn rows_keep_their_data_and_their_order_within_an_entity() {
        let mut batcher = EntityBatcher::new(vec!["card".to_owned()], 2);
        let add = |number: u64| batcher.add(batch("a", number * 10_000..(number + 1) * 10_000, 50));
        let mut released: Vec<_> = (0..12).flat_map(add).collect();
        assert!(!released.is_empty(), "full lanes are released early");
        released.extend(batcher.drain());
        assert!(released.iter().all(|rows| matches!(rows, Released::Lane(..))));
        check_rows(released, 120_000, 50);
    }

    #[test]
    fn a_row_has_the_slot_of_its_entity() {
        let values = [Value::String("card".to_owned()), Value::Null, Value::Int64(-7)];
        let key = covey_values::entity::EntityKey(values.iter().filter_map(Value::key_part).collect());
        assert_eq!(
            slot_of_values(values.iter(), &mut vec![1]),
            covey_values::slot::slot_of_entity(&key)
        );
    }
}
