//! Rearranges the batches of a large input, so that each holds many rows of few entities. A group then writes an entity's latest
//! row, blocks and tiles once for many rows. Pure.
//!
//! Rows are appended to the **lane** of their entity's slot, and a lane is released when it fills a request. Slots also determine
//! groups, so a lane's rows go to few groups. A small input passes through unchanged.
//!
//! Invariant: every row is released once, and the rows of an entity are released in the order of the input.

mod lane;

use covey_state::Value;
use covey_state::entity::EntityKey;
use covey_state::slot::slot_of_entity;

use crate::batch::Batch;

pub use lane::Lane;
use lane::SourceColumn;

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
    /// Each row's number among its duplicates; empty in all batches or in none.
    pub copies: Vec<u32>,
    /// What the rows have in common, such as their file.
    pub tag: T,
}

/// Rows to send.
#[derive(Debug)]
pub enum Released<T> {
    /// A batch as it was added.
    Unchanged(TaggedBatch<T>),
    /// Rows of the lane with this number. They must be written after the earlier rows of that lane and after unchanged batches.
    Lane(usize, Lane<T>),
}

/// Collects rows by entity, in bounded memory.
#[derive(Debug)]
pub struct EntityBatcher<T> {
    keys: Vec<String>,
    lane_count: usize,
    /// The columns of all collected rows.
    names: Vec<String>,
    /// The first batches, while the input may still turn out to be small.
    held: Vec<TaggedBatch<T>>,
    held_bytes: usize,
    /// Empty while batches are held.
    lanes: Vec<Lane<T>>,
}

impl<T: Clone> EntityBatcher<T> {
    /// A batcher for a view with these join keys. `lanes` is rounded down to a power of two, at most [`LANES_MAX`].
    pub fn new(keys: Vec<String>, lanes: usize) -> Self {
        Self {
            keys,
            lane_count: 1 << lanes.clamp(1, LANES_MAX).ilog2(),
            names: Vec::new(),
            held: Vec::new(),
            held_bytes: 0,
            lanes: Vec::new(),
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
        if !self.lanes.is_empty() {
            self.distribute(added, &mut released);
            return released;
        }
        self.held_bytes += added.batch.rows() * self.names.len() * size_of::<Value>() + added.batch.bytes();
        self.held.push(added);
        let rows: usize = self.held.iter().map(|held| held.batch.rows()).sum();
        if rows > HELD_ROWS_MAX || self.held_bytes > HELD_BYTES_MAX {
            self.lanes = (0..self.lane_count).map(|_| Lane::new(&self.names)).collect();
            self.held_bytes = 0;
            for held in std::mem::take(&mut self.held) {
                self.distribute(held, &mut released);
            }
        }
        released
    }

    /// Returns all remaining rows.
    pub fn drain(&mut self) -> Vec<Released<T>> {
        self.held_bytes = 0;
        let lanes = self.lanes.drain(..).enumerate();
        let lanes = lanes.filter(|(_, lane)| !lane.is_empty());
        let held = self.held.drain(..).map(Released::Unchanged);
        held.chain(lanes.map(|(number, lane)| Released::Lane(number, lane)))
            .collect()
    }

    /// The approximate memory of the collected rows.
    pub fn bytes(&self) -> usize {
        self.held_bytes + self.lanes.iter().map(Lane::bytes).sum::<usize>()
    }

    fn distribute(&mut self, mut added: TaggedBatch<T>, released: &mut Vec<Released<T>>) {
        let numbers = self.lane_numbers(&added.batch);
        let mut rows = vec![Vec::new(); self.lane_count];
        for (row, number) in numbers.iter().enumerate() {
            rows[*number].push(row);
        }
        let columns: Vec<SourceColumn> = added
            .batch
            .columns
            .iter()
            .map(|it| SourceColumn::new(it))
            .collect();
        let mut errors = vec![Vec::new(); self.lane_count];
        for cell in added.batch.bad_cells.drain(..) {
            errors[numbers[cell.row]].push(cell);
        }
        self.lanes[0].add_malformed(std::mem::take(&mut added.batch.bad_rows));
        for (number, (lane, errors)) in self.lanes.iter_mut().zip(errors).enumerate() {
            let mut release = |lane: &mut Lane<T>| {
                let full = std::mem::replace(lane, Lane::new(&self.names));
                released.push(Released::Lane(number, full));
            };
            if !lane.is_empty() && !lane.has_capacity(rows[number].len()) {
                release(lane);
            }
            lane.append((&mut added, &columns), &rows[number], errors);
            if !lane.has_capacity(0) {
                release(lane);
            }
        }
    }

    /// The lane of each row. Invalid parts of a key are ignored: such a row is rejected, whatever its lane.
    fn lane_numbers(&self, batch: &Batch) -> Vec<usize> {
        let columns: Vec<&[Value]> = self.keys.iter().filter_map(|name| batch.column(name)).collect();
        let mut key = EntityKey(Vec::new());
        let number = |row: usize| {
            key.0.clear();
            key.0
                .extend(columns.iter().filter_map(|column| column[row].key_part()));
            usize::from(slot_of_entity(&key)) & (self.lane_count - 1)
        };
        (0..batch.rows()).map(number).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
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

    fn batch(column: &str, rows: Range<u64>) -> TaggedBatch<u64> {
        let key = |row: u64| Value::String(format!("card-{}", row % 50));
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
            copies: rows.clone().map(|row| row as u32).collect(),
            tag: rows.start / 10_000,
        }
    }

    #[test]
    fn small_input_is_unchanged() {
        let mut batcher = EntityBatcher::new(vec!["card".to_owned()], LANES_MAX);
        assert!(batcher.add(batch("a", 0..10)).is_empty());
        let [first, second] = [batcher.add(batch("b", 10..20)), batcher.drain()];
        assert!(matches!(&first[..], [Released::Unchanged(it)] if it.batch == batch("a", 0..10).batch));
        assert!(matches!(&second[..], [Released::Unchanged(it)] if it.batch == batch("b", 10..20).batch));
    }

    #[test]
    fn rows_keep_their_data_and_their_order_within_an_entity() {
        let mut batcher = EntityBatcher::new(vec!["card".to_owned()], 2);
        let add = |number: u64| batcher.add(batch("a", number * 10_000..(number + 1) * 10_000));
        let mut released: Vec<_> = (0..12).flat_map(add).collect();
        assert!(!released.is_empty(), "full lanes are released early");
        released.extend(batcher.drain());
        let mut by_card: BTreeMap<u64, (usize, Vec<u64>)> = BTreeMap::new();
        for rows in released {
            let Released::Lane(number, lane) = rows else {
                panic!("the input is large");
            };
            let (batch, copies, tags) = lane.into_parts();
            for (position, RowLocation { row, .. }) in batch.locations.iter().copied().enumerate() {
                assert_eq!(batch.columns[1][position], value(row));
                assert_eq!(u64::from(copies[position]), row);
                assert_eq!(
                    tags.iter().find(|(end, _)| position < *end).unwrap().1,
                    row / 10_000
                );
                let error = (row % 1_000 == 0).then(|| format!("column `a`: {row}"));
                assert_eq!(batch.row_error(position), error);
                let (first_lane, rows) = by_card.entry(row % 50).or_insert((number, Vec::new()));
                assert_eq!(*first_lane, number);
                rows.push(row);
            }
        }
        assert_eq!(by_card.len(), 50);
        for (card, (_, rows)) in by_card {
            assert_eq!(rows, (card..120_000).step_by(50).collect::<Vec<_>>());
        }
    }
}
