//! Computes one entity's windows at many read times in one pass over its rows. Unlike [`super::ColumnarReader`], it
//! supports every function and any number of rows in a window.
//!
//! Rows and read times advance together, oldest first. If the entity has many rows before the first read time, tiles stand in
//! for them, so memory does not depend on the window length.
//!
//! Invariant: it yields the same bits as [`super::Windows`], because a tile depends only on the set of its rows.

mod queue;

use std::ops::ControlFlow;

use self::queue::Queue;
use crate::entity::EntityKey;
use crate::id::Timestamp;
use crate::machine::state_reader::{Fault, StateReader};
use crate::row::{Columns, Row};
use crate::rows::read::cover::Segment;
use crate::rows::read::tiling::scans;
use crate::rows::read::visibility::RowVisibility;
use crate::rows::read::window_plan::accumulate;
use crate::rows::read::{AsOf, ReadTime, WindowPlan, Windows};
use crate::rows::tile::Tile;
use crate::value::Value;

/// The number of rows that cost as much to scan as one tile-based read.
const ROWS_PER_TILE_READ: usize = 128;
/// Memory budget for a sweep's rows.
const ROWS_BYTES_MAX: usize = 16 << 20;
/// Maximum number of window starts whose sums are taken from tiles.
const EARLIER_SUMS_MAX: usize = 4_096;
/// Maximum number of row allocations that are kept for the next sweep.
const SPARE_ROWS_MAX: usize = 4_096;

/// Receives a read time's index, the newest row at that time, and the plan's aggregate values, which it may take.
pub type SweepVisitor<'a> = &'a mut dyn FnMut(usize, Option<&Row>, &mut Vec<Value>) -> Result<(), Fault>;

/// An entity's rows for a set of read times.
pub struct Sweep<'a> {
    plan: &'a WindowPlan<'a>,
    read_times: &'a [ReadTime],
    /// In version order, oldest first. It lacks the rows that `earlier` counts.
    rows: Vec<Row>,
    /// For window starts in ascending order, the sum of the rows that the first read time sees. Empty if `rows` has them.
    earlier: Vec<(Timestamp, Tile)>,
    /// The newest row that `earlier` counts.
    newest_earlier: Option<Row>,
}

/// How a scan for a sweep's rows ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scanned {
    Everything,
    /// It reached the first read time, and stopped within the windows that end there.
    LaterRows,
    TooManyRows,
}

impl<'a> Sweep<'a> {
    /// Reads the rows for `read_times`, which are ascending and share a cutoff, up to the log index `through`.
    ///
    /// Returns `None` if tiles must be used instead: when rows far outnumber read times, when an event was replaced after the
    /// first read time, and for [`ReadTime::Now`] and [`ReadTime::Late`].
    pub fn read(
        view: &dyn StateReader,
        entity: &EntityKey,
        plan: &'a WindowPlan<'a>,
        read_times: &'a [ReadTime],
        through: Option<u64>,
    ) -> Result<Option<Self>, Fault> {
        let Some(&read_time @ (ReadTime::AsOf(_) | ReadTime::Before(_))) = read_times.first() else {
            return Ok(None);
        };
        // These sort last.
        if let Some(ReadTime::Late(..)) = read_times.last() {
            return Ok(None);
        }
        let windows = Windows::new(view, entity, plan, through);
        let as_of = AsOf { read_time, through };
        if !windows
            .history
            .sees_all_replacements(&RowVisibility::new(as_of))?
        {
            return Ok(None);
        }
        let mut sweep = Self {
            plan,
            read_times,
            rows: Vec::new(),
            earlier: Vec::new(),
            newest_earlier: None,
        };
        let is_complete = match sweep.scan_rows(view, entity, as_of)? {
            Scanned::Everything => true,
            Scanned::LaterRows => sweep.sum_earlier_rows(&windows)?,
            Scanned::TooManyRows => false,
        };
        sweep.rows.reverse();
        Ok(is_complete.then_some(sweep))
    }

    /// Collects rows, newest first, while that is cheaper than reading tiles.
    fn scan_rows(
        &mut self,
        view: &dyn StateReader,
        entity: &EntityKey,
        as_of: AsOf,
    ) -> Result<Scanned, Fault> {
        let plan = self.plan;
        let first = as_of.read_time;
        let last = self.read_times[self.read_times.len() - 1];
        let starts = plan.windows.iter().map(|window| window.span(first.at()).tail);
        let start = starts.min().unwrap_or(Timestamp::MAX);
        let mut later_budget = ROWS_PER_TILE_READ * self.read_times.len();
        let mut earlier_budget = ROWS_PER_TILE_READ * (1 + self.earlier_starts_max());
        let mut bytes = 0;
        let mut outcome = Scanned::Everything;
        let width = plan.columns.last().map_or(0, |last| last.saturating_add(1));
        let mut spare = plan.spare_values.take();
        self.rows.reserve(2 * self.read_times.len() + 16);
        let scope = (entity, plan.installed.id);
        let columns = Columns::Only(&plan.columns);
        view.history(scope, last.newest(), columns, &mut |row| {
            let (budget, exceeded) = if row.event_time > first.newest() {
                (&mut later_budget, Scanned::TooManyRows)
            } else {
                (&mut earlier_budget, Scanned::LaterRows)
            };
            if *budget == 0 || bytes > ROWS_BYTES_MAX {
                outcome = exceeded;
                return ControlFlow::Break(());
            }
            *budget -= 1;
            if !(as_of.includes(row) && last.sees(row)) {
                return ControlFlow::Continue(());
            }
            let kept = row.truncated(width, spare.pop().unwrap_or_default());
            bytes += kept.bytes();
            self.rows.push(kept);
            // The oldest row needed is the one current at the first read time, or the one before its windows.
            if row.event_time < start && first.sees(row) {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        plan.spare_values.set(spare);
        Ok(outcome)
    }

    /// An upper bound for the number of distinct window starts before the first read time.
    fn earlier_starts_max(&self) -> usize {
        let first = self.read_times[0].at();
        let last = self.read_times[self.read_times.len() - 1].at();
        let starts = self.plan.windows.iter().map(|window| {
            let steps = last
                .micros()
                .saturating_sub(first.micros())
                .min(window.window_micros)
                / window.step();
            self.read_times
                .len()
                .min(usize::try_from(steps + 2).unwrap_or(usize::MAX))
        });
        starts.sum()
    }

    /// Replaces the rows that the first read time sees with sums. Returns `false` if they cannot be: there are too many sums or
    /// late rows, a window has an offset, or the row that is current at the first read time was not reached.
    fn sum_earlier_rows(&mut self, windows: &Windows<'_>) -> Result<bool, Fault> {
        let first = self.read_times[0];
        let last = self.read_times[self.read_times.len() - 1];
        let end = first.newest().plus_micros(1);
        let plan = self.plan;
        if plan.windows.iter().any(|window| window.offset_micros > 0) {
            return Ok(false);
        }
        let mut starts = Vec::new();
        for window in &plan.windows {
            let tails = self.read_times.iter().map(|it| window.span(it.at()).tail);
            starts.extend(tails.take_while(|tail| *tail < end));
        }
        starts.sort_unstable();
        starts.dedup();
        self.newest_earlier = self.rows.iter().find(|row| first.sees(row)).cloned();
        let is_in_window = |row: &Row| starts.first().is_some_and(|start| *start <= row.event_time);
        if starts.len() > EARLIER_SUMS_MAX || !self.newest_earlier.as_ref().is_some_and(is_in_window) {
            return Ok(false);
        }
        self.rows.retain(|row| row.event_time >= end);
        let mut bytes: usize = self.rows.iter().map(Row::bytes).sum();
        let segments: Vec<Segment> = Segment::between(&starts, end).collect();
        let mut sums = vec![Tile::EMPTY; starts.len()];
        let (untiled, _) = windows.add_tiles(first, &segments, &mut sums)?;
        for mut scan in scans(&untiled, 0).collect::<Vec<_>>().into_iter().rev() {
            let newest = scan[scan.len() - 1].until.plus_micros(-1);
            windows.history.visit(newest, last, &mut |row| {
                match Segment::part_at(&mut scan, row.event_time) {
                    None => return ControlFlow::Break(()),
                    Some(_) if bytes > ROWS_BYTES_MAX => return ControlFlow::Break(()),
                    Some(part) if first.sees(row) => sums[part].observe(row, &plan.layout),
                    Some(_) => {
                        bytes += row.bytes();
                        self.rows.push(row.clone());
                    }
                }
                ControlFlow::Continue(())
            })?;
        }
        accumulate(&mut sums);
        self.earlier = starts.into_iter().zip(sums).collect();
        Ok(bytes <= ROWS_BYTES_MAX)
    }

    /// Visits the read times in order, stopping at the first error.
    pub fn visit(&self, visit: SweepVisitor<'_>) -> Result<(), Fault> {
        let mut queues: Vec<Queue<'a>> = self.plan.windows.iter().copied().map(Queue::new).collect();
        let mut arrivals = self.arrivals().into_iter().peekable();
        let mut newest = self.newest_earlier.as_ref();
        let mut end = 0;
        let mut values = Vec::new();
        for (index, read_time) in self.read_times.iter().enumerate() {
            while let Some(arrived) = arrivals.next_if(|row| read_time.sees(&self.rows[*row])) {
                let row = &self.rows[arrived];
                newest = newest
                    .filter(|newest| newest.version() > row.version())
                    .or(Some(row));
                queues.iter_mut().for_each(|queue| queue.add(self, arrived));
            }
            end = self.first_row(end, read_time.newest().plus_micros(1));
            queues
                .iter_mut()
                .for_each(|queue| queue.advance(self, index, end));
            values.clear();
            values.extend(self.plan.values_of(read_time.at(), |window| &queues[window].sum));
            visit(index, newest, &mut values)?;
        }
        Ok(())
    }

    /// Row indexes, in the order in which the rows become visible.
    fn arrivals(&self) -> Vec<usize> {
        let mut order: Vec<usize> = (0..self.rows.len()).collect();
        if let Some(ReadTime::Before(_)) = self.read_times.first() {
            order.sort_by_key(|row| self.rows[*row].event_time.max(self.rows[*row].created_time));
        }
        order
    }

    /// The index of the first row at or after an event time, searching from index `from`.
    fn first_row(&self, from: usize, start: Timestamp) -> usize {
        from + self.rows[from..]
            .iter()
            .take_while(|row| row.event_time < start)
            .count()
    }

    /// The sum of the rows from a window start on that [`Self::rows`] lacks.
    fn earlier_sum(&self, start: Timestamp) -> Option<&Tile> {
        let index = self.earlier.binary_search_by_key(&start, |(start, _)| *start);
        index.ok().map(|index| &self.earlier[index].1)
    }
}

impl Drop for Sweep<'_> {
    fn drop(&mut self) {
        let mut spare = self.plan.spare_values.take();
        spare.extend(self.rows.drain(..).map(|row| row.values));
        spare.truncate(SPARE_ROWS_MAX);
        self.plan.spare_values.set(spare);
    }
}
