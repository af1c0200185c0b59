//! One sliding window of a sweep.
//!
//! It is a two-stack queue (Tangwongsan, Hirzel and Schneider, *Sliding-Window Aggregation Algorithms*, 2018): rows before a pivot
//! are aggregated backwards and the rest forwards, so each row is processed a few times, however many windows contain it, and
//! nothing is subtracted.

use super::Sweep;
use crate::catalog::window::Aggregate;
use crate::id::Timestamp;
use crate::rows::read::ReadTime;
use crate::rows::tile::Tile;

/// A window with at most this many rows is summed directly, which is cheaper than maintaining the stacks.
const DIRECT_ROWS_MAX: usize = 16;
/// Maximum number of window starts to precompute.
const PRECOMPUTED_STARTS_MAX: usize = 64;
/// Maximum number of late rows that are aggregated individually when the window's start moves.
const LATE_MAX: usize = 32;

/// A sliding window. Rows are identified by their index in the sweep.
pub(super) struct Queue<'a> {
    window: &'a Aggregate,
    /// The window's start at the last read time; `None` before the first.
    start: Option<Timestamp>,
    /// The first row of the window at the last read time.
    first: usize,
    /// For a window with an offset, the first row after it at the last read time.
    end: Option<usize>,
    /// The first row that is aggregated forwards.
    pivot: usize,
    /// For each upcoming window start, the aggregate from that row to the pivot. The next start is last. Empty if the stacks are
    /// not in use.
    older: Vec<(usize, Tile)>,
    /// The rows before the pivot that became known after `older` was computed.
    late: Vec<usize>,
    /// The aggregate of the known rows from the pivot on.
    newer: Tile,
    /// The aggregate of the known rows from `first` on.
    pub(super) sum: Tile,
}

impl<'a> Queue<'a> {
    pub(super) const fn new(window: &'a Aggregate) -> Self {
        Self {
            window,
            start: None,
            first: 0,
            end: None,
            pivot: 0,
            older: Vec::new(),
            late: Vec::new(),
            newer: Tile::EMPTY,
            sum: Tile::EMPTY,
        }
    }

    /// Adds a row that has become known.
    #[inline]
    pub(super) fn add(&mut self, sweep: &Sweep<'_>, row: usize) {
        if self.start.is_none() || row < self.first || self.end.is_some_and(|end| row >= end) {
            return;
        }
        self.sum.observe(&sweep.rows[row], &sweep.plan.layout);
        match row < self.pivot {
            _ if self.older.is_empty() => {}
            true => self.late.push(row),
            false => self.newer.observe(&sweep.rows[row], &sweep.plan.layout),
        }
    }

    /// Computes the window for the read time at this index. `end` is the first row after that time.
    #[inline]
    pub(super) fn advance(&mut self, sweep: &Sweep<'_>, index: usize, end: usize) {
        let read_time = sweep.read_times[index];
        let layout = &sweep.plan.layout;
        let span = self.window.span(read_time.at());
        let start = span.tail;
        let end = span.end.map_or(end, |until| self.extend(sweep, read_time, until));
        let previous = self.start.replace(start);
        if previous == Some(start) {
            return;
        }
        let first = sweep.first_row(self.first, start);
        if first == self.first && previous.is_some() && sweep.earlier.is_empty() {
            return;
        }
        self.first = first;
        if end.saturating_sub(first) <= DIRECT_ROWS_MAX {
            self.older.clear();
            self.sum.copy_from(&Tile::EMPTY);
            let known = sweep.rows[first..end.max(first)]
                .iter()
                .filter(|row| read_time.sees(row));
            known.for_each(|row| self.sum.observe(row, layout));
        } else {
            while self.older.pop_if(|(row, _)| *row < first).is_some() {}
            if self.older.is_empty() || self.late.len() > LATE_MAX {
                self.flip(sweep, index, end);
            }
            let (_, older) = self.older.last().expect("a flip covers the first row");
            self.sum.copy_from(older);
            self.sum.merge(&self.newer);
            for row in self.late.iter().filter(|row| **row >= first) {
                self.sum.observe(&sweep.rows[*row], layout);
            }
        }
        if let Some(earlier) = sweep.earlier_sum(start) {
            self.sum.merge(earlier);
        }
    }

    /// Adds the known rows before `until` to a window with an offset. Returns the first row after them.
    fn extend(&mut self, sweep: &Sweep<'_>, read_time: ReadTime, until: Timestamp) -> usize {
        let from = self.end.unwrap_or(0);
        let end = sweep.first_row(from, until);
        self.end = Some(end);
        for row in (from..end).filter(|row| read_time.sees(&sweep.rows[*row])) {
            self.add(sweep, row);
        }
        end
    }

    /// Moves the pivot to `end`, and aggregates the rows before it backwards.
    fn flip(&mut self, sweep: &Sweep<'_>, index: usize, end: usize) {
        let read_time = sweep.read_times[index];
        let layout = &sweep.plan.layout;
        self.pivot = end;
        let mut firsts = vec![self.first];
        for later in &sweep.read_times[index + 1..] {
            let last = firsts[firsts.len() - 1];
            let first = sweep.first_row(last, self.window.span(later.at()).tail);
            if first > self.pivot || firsts.len() == PRECOMPUTED_STARTS_MAX {
                break;
            }
            if first > last {
                firsts.push(first);
            }
        }
        self.newer.copy_from(&Tile::EMPTY);
        self.late.clear();
        self.older.clear();
        let mut sum = Tile::EMPTY;
        let mut until = self.pivot;
        for first in firsts.into_iter().rev() {
            let known = sweep.rows[first..until].iter().filter(|row| read_time.sees(row));
            known.for_each(|row| sum.observe(row, layout));
            self.older.push((first, sum.clone()));
            until = first;
        }
    }
}
