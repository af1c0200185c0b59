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
use crate::read::known::Known;
use crate::read::{AsOf, Moment, WindowPlan};
use crate::row::{Columns, Row};
use crate::state_reader::{Fault, StateReader};
use crate::tile::Tile;
use crate::value::Value;
use crate::window::Aggregate;

/// The number of rows that cost as much to scan as one tile-based read.
const ROWS_PER_MOMENT: usize = 32;
/// Memory budget for a sweep's rows.
const ROWS_BYTES_MAX: usize = 16 << 20;
/// Maximum number of window starts to precompute.
const OLDER_MAX: usize = 64;
/// Maximum number of late rows aggregated individually for each read time.
const LATE_MAX: usize = 32;

/// Receives a read time's index, the newest row at that time, and the plan's aggregate values, which it may take.
pub type VisitSwept<'a> = &'a mut dyn FnMut(usize, Option<&Row>, &mut Vec<Value>) -> Result<(), Fault>;

/// An entity's rows for a set of read times.
pub struct Sweep<'a> {
    plan: &'a WindowPlan<'a>,
    moments: &'a [Moment],
    /// In version order, oldest first.
    rows: Vec<Row>,
}

impl<'a> Sweep<'a> {
    /// Reads the rows for `moments`, which are ascending and share a cutoff, up to the log index `through`.
    ///
    /// Returns `None` if tiles must be used instead: when rows far outnumber read times, when an event was replaced after the
    /// first read time, and for [`Moment::Now`].
    pub fn read(
        view: &dyn StateReader,
        (entity, plan): (&EntityKey, &'a WindowPlan<'a>),
        moments: &'a [Moment],
        through: Option<u64>,
    ) -> Result<Option<Self>, Fault> {
        let (Some(&first @ (Moment::AsOf(_) | Moment::Before(_))), Some(&last)) =
            (moments.first(), moments.last())
        else {
            return Ok(None);
        };
        let (of, columns) = ((entity, plan.installed), Columns::Only(&plan.columns));
        let as_of = AsOf {
            moment: first,
            through,
        };
        if !History::new(view, of, (through, columns)).knew_all_replacements(&Known::new(as_of))? {
            return Ok(None);
        }
        let begins = plan
            .wanted
            .iter()
            .flatten()
            .map(|window| window.span(first.at()).tail);
        let begin = begins.min().unwrap_or(Timestamp::MAX);
        let (mut rows, mut passed, mut bytes) = (Vec::new(), 0, 0);
        let is_worth_it =
            |passed, bytes| passed <= ROWS_PER_MOMENT * moments.len() && bytes <= ROWS_BYTES_MAX;
        view.history((entity, plan.installed.id), last.newest(), columns, &mut |row| {
            passed += 1;
            let is_needed = as_of.holds(row) && last.sees(row);
            if is_needed {
                bytes += weight(row);
                rows.push(row.clone());
            }
            // The oldest row needed is the one current at the first read time, or the one before its windows.
            let is_last = is_needed && row.event_time < begin && first.sees(row);
            match is_last || !is_worth_it(passed, bytes) {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        })?;
        rows.reverse();
        Ok(is_worth_it(passed, bytes).then_some(Self { plan, moments, rows }))
    }

    /// Visits the read times in order, stopping at the first error.
    pub fn visit(&self, visit: VisitSwept<'_>) -> Result<(), Fault> {
        let (mut queues, places) = self.queues();
        let mut arrivals = self.arrivals().into_iter().peekable();
        let (mut newest, mut values) = (None, Vec::new());
        for (place, moment) in self.moments.iter().enumerate() {
            while let Some(row) = arrivals.next_if(|row| moment.sees(&self.rows[*row])) {
                newest = newest.max(Some(row));
                queues.iter_mut().for_each(|queue| queue.add(self, row));
            }
            queues.iter_mut().for_each(|queue| queue.count(self, place));
            values.clear();
            values.extend(self.plan.wanted.iter().zip(&places).map(|wanted| match wanted {
                (Some(aggregate), Some(queue)) => self.plan.layout.value(aggregate, &queues[*queue].sum),
                _ => Value::Null,
            }));
            visit(place, newest.map(|row| &self.rows[row]), &mut values)?;
        }
        Ok(())
    }

    /// Returns one queue per window length and step, and each requested aggregate's queue index.
    fn queues(&self) -> (Vec<Queue<'a>>, Vec<Option<usize>>) {
        let mut queues: Vec<Queue<'a>> = Vec::new();
        let reach = |window: &Aggregate| (window.window_micros, window.step_micros);
        let mut place = |window: &'a Aggregate| {
            let known = queues
                .iter()
                .position(|queue| reach(queue.window) == reach(window));
            known.unwrap_or_else(|| {
                queues.push(Queue::new(window));
                queues.len() - 1
            })
        };
        let places = self
            .plan
            .wanted
            .iter()
            .map(|wanted| wanted.map(&mut place))
            .collect();
        (queues, places)
    }

    /// Row indexes, in the order in which the rows become visible.
    fn arrivals(&self) -> Vec<usize> {
        let mut order: Vec<usize> = (0..self.rows.len()).collect();
        if let Some(Moment::Before(_)) = self.moments.first() {
            order.sort_by_key(|row| self.rows[*row].event_time.max(self.rows[*row].created_time));
        }
        order
    }

    /// The index of the first row at or after an event time, searching from index `from`.
    fn first_row(&self, from: usize, begin: Timestamp) -> usize {
        from + self.rows[from..]
            .iter()
            .take_while(|row| row.event_time < begin)
            .count()
    }
}

/// A row's memory use, in bytes.
fn weight(row: &Row) -> usize {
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
    is_behind: bool,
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
            is_behind: true,
        }
    }

    /// Adds a row that has become known.
    fn add(&mut self, sweep: &Sweep<'_>, row: usize) {
        self.is_behind = true;
        match row < self.pivot {
            true => self.late.push(row),
            false => self.newer.observe(&sweep.rows[row], &sweep.plan.layout),
        }
    }

    /// Computes the window for the read time at this index.
    fn count(&mut self, sweep: &Sweep<'_>, place: usize) {
        let first = sweep.first_row(self.first, self.window.span(sweep.moments[place].at()).tail);
        if first == self.first && !self.is_behind {
            return;
        }
        (self.first, self.is_behind) = (first, false);
        while self.older.pop_if(|(row, _)| *row < first).is_some() {}
        if self.older.is_empty() || self.late.len() > LATE_MAX {
            self.turn(sweep, place);
        }
        let (_, older) = self.older.last().expect("a flip covers the first row");
        self.sum.set_to(older);
        self.sum.merge(&self.newer);
        for row in self.late.iter().filter(|row| **row >= first) {
            self.sum.observe(&sweep.rows[*row], &sweep.plan.layout);
        }
    }

    /// Moves the pivot to the read time at this index, and aggregates the rows before it backwards.
    fn turn(&mut self, sweep: &Sweep<'_>, place: usize) {
        let (moment, layout) = (sweep.moments[place], &sweep.plan.layout);
        self.pivot = sweep.first_row(self.first, moment.newest().plus_micros(1));
        let mut firsts = vec![self.first];
        for later in &sweep.moments[place + 1..] {
            let last = firsts[firsts.len() - 1];
            let first = sweep.first_row(last, self.window.span(later.at()).tail);
            if first > self.pivot || firsts.len() == OLDER_MAX {
                break;
            }
            firsts.extend((first > last).then_some(first));
        }
        self.newer = Tile::empty(layout);
        self.late.clear();
        self.older.clear();
        let (mut sum, mut until) = (Tile::empty(layout), self.pivot);
        for first in firsts.into_iter().rev() {
            let known = sweep.rows[first..until].iter().filter(|row| moment.sees(row));
            known.for_each(|row| sum.observe(row, layout));
            self.older.push((first, sum.clone()));
            until = first;
        }
    }
}
