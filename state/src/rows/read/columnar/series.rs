//! The part of an entity's history that a columnar read needs.
//!
//! Blocks are collected in their encoded form, so an entity with too many rows costs no decoding. Times and aggregated columns then
//! become arrays. Other columns are decoded only in the rows that are current at a read time.

use std::ops::Range;

use super::{Input, VisitCurrent};
use crate::machine::state_reader::Fault;
use crate::row::{Columns, Row};
use crate::rows::block::BlockReader;
use crate::rows::history::HistoryEntry;
use crate::rows::read::{AsOf, ReadTime};
use crate::rows::tie_rank::entry_index;

/// Memory budget for the entries and their arrays.
const BYTES_MAX: usize = 12 << 20;
/// The memory of a row's times and ranges.
const ROW_BYTES: usize = 32;
/// The cost of fetching an entry and that of a tile-based read, in decoded rows.
const ENTRY_COST: usize = 24;
const TILE_READ_COST: usize = 512;

#[derive(Default)]
pub(super) struct Series {
    /// Newest first.
    entries: Vec<Entry>,
    blocks: Vec<u8>,
    rows: usize,
    /// The memory of the single rows.
    row_bytes: usize,
    /// The event time of each row, in version order.
    pub(super) event_times: Vec<i64>,
    /// A read sees a row only if it would also see an event at this time.
    pub(super) known_times: Vec<i64>,
}

enum Entry {
    Row(Row),
    /// A range of [`Series::blocks`].
    Block(Range<usize>),
}

impl Series {
    pub(super) fn clear(&mut self) {
        self.entries.clear();
        self.blocks.clear();
        self.event_times.clear();
        self.known_times.clear();
        self.rows = 0;
        self.row_bytes = 0;
    }

    /// Adds the next older entry, of which the first `width` columns are needed.
    pub(super) fn push(&mut self, entry: HistoryEntry<'_>, width: usize) {
        self.rows += entry.row_count();
        self.entries.push(match entry {
            HistoryEntry::Row(row) => {
                let row = row.truncated(width, Vec::new());
                self.row_bytes += row.bytes();
                Entry::Row(row)
            }
            HistoryEntry::Block(block) => {
                let start = self.blocks.len();
                self.blocks.extend_from_slice(block.bytes());
                Entry::Block(start..self.blocks.len())
            }
        });
    }

    /// Whether the rows fit in memory with this many inputs, and are cheaper than this many reads from tiles.
    pub(super) const fn fits(&self, reads: usize, inputs: usize) -> bool {
        let arrays = self.rows * (ROW_BYTES + inputs * size_of::<f64>());
        arrays + self.blocks.len() + self.row_bytes <= BYTES_MAX
            && self.rows + self.entries.len() * ENTRY_COST <= (reads + 1) * TILE_READ_COST
    }

    /// Fills the arrays, for reads with the cutoff and the log index of `as_of`.
    pub(super) fn decode(
        &mut self,
        as_of: AsOf,
        columns: Columns<'_>,
        inputs: &mut [Input<'_>],
    ) -> Result<(), Fault> {
        let through = as_of.through.unwrap_or(u64::MAX);
        let known = |created: i64, index: u64| match as_of.read_time {
            _ if index > through => i64::MAX,
            ReadTime::Before(_) | ReadTime::Late(..) => created,
            ReadTime::Now(_) | ReadTime::AsOf(_) => i64::MIN,
        };
        let columns = if inputs.is_empty() { Columns::Only(&[]) } else { columns };
        inputs.iter_mut().for_each(|input| input.numbers.clear());
        for entry in self.entries.iter().rev() {
            match entry {
                Entry::Row(row) => {
                    self.event_times.push(row.event_time.micros());
                    self.known_times
                        .push(known(row.created_time.micros(), entry_index(row.version())));
                    inputs
                        .iter_mut()
                        .for_each(|input| input.numbers.push(input.source.number(row)));
                }
                Entry::Block(range) => {
                    let fields = BlockReader::new(&self.blocks[range.clone()])?.fields(columns)?;
                    fields.append_times(&mut self.event_times, known, &mut self.known_times);
                    for input in &mut *inputs {
                        input.source.append_numbers(&fields, &mut input.numbers)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Visits the runs of equal indexes in `rows`, which ascend, each with its row.
    pub(super) fn visit(
        &self,
        rows: &[Option<u32>],
        columns: Columns<'_>,
        visit: VisitCurrent<'_>,
    ) -> Result<(), Fault> {
        let mut done = rows.partition_point(Option::is_none);
        visit(0..done, None)?;
        let mut next_before = |end: usize| {
            let start = done;
            let row = rows.get(done)?.filter(|row| (*row as usize) < end)?;
            done += rows[start..].iter().take_while(|it| **it == Some(row)).count();
            Some((start..done, row as usize))
        };
        let mut end = 0;
        let mut buffer = Row::default();
        for entry in self.entries.iter().rev() {
            match entry {
                Entry::Row(row) => {
                    end += 1;
                    if let Some((reads, _)) = next_before(end) {
                        visit(reads, Some(row))?;
                    }
                }
                Entry::Block(range) => {
                    let first = end;
                    let block = BlockReader::new(&self.blocks[range.clone()])?;
                    end += block.row_count();
                    let mut runs = std::iter::from_fn(|| next_before(end)).peekable();
                    if runs.peek().is_some() {
                        let fields = block.fields(columns)?;
                        for (reads, row) in runs {
                            fields.fill(row - first, &mut buffer)?;
                            visit(reads, Some(&buffer))?;
                        }
                    }
                }
            }
        }
        Ok(())
    }
}
