//! Computes one entity's windows at many read times in one pass over its rows: the merge scan for training sets.
//!
//! Rows and read times advance together, oldest first. A window is a two-stack queue (Tangwongsan, Hirzel and Schneider,
//! *Sliding-Window Aggregation Algorithms*, 2018): rows before a pivot are aggregated backwards and the rest forwards, so each
//! row is processed about twice, however many windows contain it, and nothing is subtracted.
//!
//! Invariant: it yields the same bits as [`super::Windows`], because a tile depends only on the set of its rows.

use std::ops::ControlFlow;

use crate::entity::EntityKey;
use crate::id::Timestamp;
use crate::read::history::History;
use crate::read::visibility::RowVisibility;
use crate::read::{AsOf, ReadTime, WindowPlan};
use crate::row::{Columns, Row};
use crate::state_reader::{Fault, StateReader};
use crate::tile::Tile;
use crate::value::Value;
use crate::window::Aggregate;

/// The number of rows that cost as much to scan as one tile-based read.
const ROWS_PER_TILE_READ: usize = 32;
/// Memory budget for a sweep's rows.
const ROWS_BYTES_MAX: usize = 16 << 20;
/// Maximum number of window starts to precompute.
const PRECOMPUTED_STARTS_MAX: usize = 64;
/// Maximum number of late rows aggregated individually for each read time.
const LATE_MAX: usize = 32;

/// Receives a read time's index, the newest row at that time, and the plan's aggregate values, which it may take.
pub type SweepVisitor<'a> = &'a mut dyn FnMut(usize, Option<&Row>, &mut Vec<Value>) -> Result<(), Fault>;

/// An entity's rows for a set of read times.
pub struct Sweep<'a> {
    plan: &'a WindowPlan<'a>,
    read_times: &'a [ReadTime],
    /// In version order, oldest first.
    rows: Vec<Row>,
}

impl<'a> Sweep<'a> {
    /// Reads the rows for `read_times`, which are ascending and share a cutoff, up to the log index `through`.
    ///
    /// Returns `None` if tiles must be used instead: when rows far outnumber read times, when an event was replaced after the
    /// first read time, and for [`ReadTime::Now`].
    pub fn read(
        view: &dyn StateReader,
        (entity, plan): (&EntityKey, &'a WindowPlan<'a>),
        read_times: &'a [ReadTime],
        through: Option<u64>,
    ) -> Result<Option<Self>, Fault> {
        let (Some(&first @ (ReadTime::AsOf(_) | ReadTime::Before(_))), Some(&last)) =
            (read_times.first(), read_times.last())
        else {
            return Ok(None);
        };
        let (scope, columns) = ((entity, plan.installed), Columns::Only(&plan.columns));
        let as_of = AsOf {
            read_time: first,
            through,
        };
        if !History::new(view, scope, (through, columns)).sees_all_replacements(&RowVisibility::new(as_of))? {
            return Ok(None);
        }
        let starts = plan
            .requested
            .iter()
            .flatten()
            .map(|window| window.span(first.at()).tail);
        let start = starts.min().unwrap_or(Timestamp::MAX);
        let (mut rows, mut scanned, mut bytes) = (Vec::new(), 0, 0);
        let is_within_budget =
            |scanned, bytes| scanned <= ROWS_PER_TILE_READ * read_times.len() && bytes <= ROWS_BYTES_MAX;
        view.history((entity, plan.installed.id), last.newest(), columns, &mut |row| {
            scanned += 1;
            let is_needed = as_of.includes(row) && last.sees(row);
            if is_needed {
                bytes += row_bytes(row);
                rows.push(row.clone());
            }
            // The oldest row needed is the one current at the first read time, or the one before its windows.
            let is_last = is_needed && row.event_time < start && first.sees(row);
            match is_last || !is_within_budget(scanned, bytes) {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        })?;
        rows.reverse();
        Ok(is_within_budget(scanned, bytes).then_some(Self {
            plan,
            read_times,
            rows,
        }))
    }

    /// Visits the read times in order, stopping at the first error.
    pub fn visit(&self, visit: SweepVisitor<'_>) -> Result<(), Fault> {
        let (mut queues, queue_indexes) = self.queues();
        let mut arrivals = self.arrivals().into_iter().peekable();
        let (mut newest, mut values) = (None, Vec::new());
        for (index, read_time) in self.read_times.iter().enumerate() {
            while let Some(row) = arrivals.next_if(|row| read_time.sees(&self.rows[*row])) {
                newest = newest.max(Some(row));
                queues.iter_mut().for_each(|queue| queue.add(self, row));
            }
            queues.iter_mut().for_each(|queue| queue.advance(self, index));
            values.clear();
            values.extend(
                self.plan
                    .requested
                    .iter()
                    .zip(&queue_indexes)
                    .map(|requested| match requested {
                        (Some(aggregate), Some(queue)) => {
                            self.plan.layout.value(aggregate, &queues[*queue].sum)
                        }
                        _ => Value::Null,
                    }),
            );
            visit(index, newest.map(|row| &self.rows[row]), &mut values)?;
        }
        Ok(())
    }

    /// Returns one queue per window length and step, and each requested aggregate's queue index.
    fn queues(&self) -> (Vec<Queue<'a>>, Vec<Option<usize>>) {
        let mut queues: Vec<Queue<'a>> = Vec::new();
        let shape = |window: &Aggregate| (window.window_micros, window.step_micros);
        let mut queue_index = |window: &'a Aggregate| {
            let known = queues
                .iter()
                .position(|queue| shape(queue.window) == shape(window));
            known.unwrap_or_else(|| {
                queues.push(Queue::new(window));
                queues.len() - 1
            })
        };
        let queue_indexes = self
            .plan
            .requested
            .iter()
            .map(|requested| requested.map(&mut queue_index))
            .collect();
        (queues, queue_indexes)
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
}

/// A row's memory use, in bytes.
fn row_bytes(row: &Row) -> usize {
    let content: usize = row.values.iter().map(Value::content_bytes).sum();
    size_of::<Row>() + size_of_val(row.values.as_slice()) + content
}

/// A sliding window. Rows are identified by their index in the sweep.
struct Queue<'a> {
    window: &'a Aggregate,
    /// The first row of the window at the last read time.
    first: usize,
    /// The first row that is aggregated forwards.
    pivot: usize,
    /// For each upcoming window start, the aggregate from that row to the pivot. The next start is last.
    older: Vec<(usize, Tile)>,
    /// The rows before the pivot that became known after `older` was computed.
    late: Vec<usize>,
    /// The aggregate of the known rows from the pivot on.
    newer: Tile,
    /// The window's aggregate at the last read time.
    sum: Tile,
    /// Whether a row has become known since `sum` was computed.
    is_stale: bool,
}

impl<'a> Queue<'a> {
    fn new(window: &'a Aggregate) -> Self {
        Self {
            window,
            first: 0,
            pivot: usize::MAX,
            older: Vec::new(),
            late: Vec::new(),
            newer: Tile::default(),
            sum: Tile::default(),
            is_stale: true,
        }
    }

    /// Adds a row that has become known.
    fn add(&mut self, sweep: &Sweep<'_>, row: usize) {
        self.is_stale = true;
        match row < self.pivot {
            true => self.late.push(row),
            false => self.newer.observe(&sweep.rows[row], &sweep.plan.layout),
        }
    }

    /// Computes the window for the read time at this index.
    fn advance(&mut self, sweep: &Sweep<'_>, index: usize) {
        let first = sweep.first_row(self.first, self.window.span(sweep.read_times[index].at()).tail);
        if first == self.first && !self.is_stale {
            return;
        }
        (self.first, self.is_stale) = (first, false);
        while self.older.pop_if(|(row, _)| *row < first).is_some() {}
        if self.older.is_empty() || self.late.len() > LATE_MAX {
            self.flip(sweep, index);
        }
        let (_, older) = self.older.last().expect("a flip covers the first row");
        self.sum.copy_from(older);
        self.sum.merge(&self.newer);
        for row in self.late.iter().filter(|row| **row >= first) {
            self.sum.observe(&sweep.rows[*row], &sweep.plan.layout);
        }
    }

    /// Moves the pivot to the read time at this index, and aggregates the rows before it backwards.
    fn flip(&mut self, sweep: &Sweep<'_>, index: usize) {
        let (read_time, layout) = (sweep.read_times[index], &sweep.plan.layout);
        self.pivot = sweep.first_row(self.first, read_time.newest().plus_micros(1));
        let mut firsts = vec![self.first];
        for later in &sweep.read_times[index + 1..] {
            let last = firsts[firsts.len() - 1];
            let first = sweep.first_row(last, self.window.span(later.at()).tail);
            if first > self.pivot || firsts.len() == PRECOMPUTED_STARTS_MAX {
                break;
            }
            firsts.extend((first > last).then_some(first));
        }
        self.newer = Tile::empty(layout);
        self.late.clear();
        self.older.clear();
        let (mut sum, mut until) = (Tile::empty(layout), self.pivot);
        for first in firsts.into_iter().rev() {
            let known = sweep.rows[first..until].iter().filter(|row| read_time.sees(row));
            known.for_each(|row| sum.observe(row, layout));
            self.older.push((first, sum.clone()));
            until = first;
        }
    }
}
