//! For each row of an entity, the range of read times at which it is in a window, and the aggregates that follow from those ranges.
//!
//! Rows and read times are identified by their indexes, and both ascend. The index after the last read time means "never".

use std::collections::BinaryHeap;
use std::mem::discriminant;

use super::fixed_point::FixedPoint;
use crate::catalog::window::Aggregate;
use crate::id::Timestamp;
use crate::rows::read::ReadTime;

/// Set the read times, then the rows, then one window after another.
#[derive(Default)]
pub(super) struct Membership {
    /// The read times in microseconds.
    times: Vec<i64>,
    /// Added to a read time, it gives the first event time that the read does not see.
    inclusion: i64,
    /// For each row, the first read time that sees it.
    arrivals: Vec<u32>,
    /// For each row, the first read time with it in the window, and the first later one without. They are equal if there is none.
    entries: Vec<u32>,
    exits: Vec<u32>,
    /// A row for each read time.
    selected: Vec<Option<u32>>,
    // The other fields only keep their allocations.
    bounds: Vec<i64>,
    count_changes: Vec<i32>,
    sum_changes: Vec<i128>,
    order: Vec<u32>,
    candidates: BinaryHeap<(i64, u32)>,
}

impl Membership {
    /// Returns the first read time; `None` unless they are historical, ascend and share a cutoff.
    pub(super) fn set_read_times(
        &mut self,
        mut read_times: impl Iterator<Item = ReadTime>,
    ) -> Option<ReadTime> {
        let first = read_times.next()?;
        let mut is_uniform = true;
        self.inclusion = match first {
            ReadTime::AsOf(_) => 1,
            ReadTime::Before(_) => 0,
            ReadTime::Now(_) | ReadTime::Late(..) => return None,
        };
        self.times.clear();
        self.times.push(first.at().micros());
        self.times.extend(read_times.map(|read_time| {
            is_uniform &= discriminant(&read_time) == discriminant(&first);
            read_time.at().micros()
        }));
        (is_uniform && self.times.is_sorted()).then_some(first)
    }

    pub(super) fn times(&self) -> &[i64] {
        &self.times
    }

    /// The newest event time that a read sees.
    pub(super) fn newest(&self) -> Timestamp {
        Timestamp::from_micros(self.times[self.times.len() - 1]).plus_micros(self.inclusion - 1)
    }

    pub(super) fn set_rows(&mut self, event_times: &[i64], known_times: &[i64]) {
        refill(
            &mut self.bounds,
            self.times.iter().map(|at| at.saturating_add(self.inclusion)),
        );
        first_above(&self.bounds, event_times, &mut self.arrivals);
        for (arrival, known) in self.arrivals.iter_mut().zip(known_times) {
            if self.bounds.get(*arrival as usize).is_some_and(|end| end <= known) {
                *arrival = self.bounds.partition_point(|end| end <= known) as u32;
            }
        }
    }

    /// The newest row that each read time sees.
    pub(super) fn current_rows(&mut self) -> &[Option<u32>] {
        newest_rows((0..).zip(&self.arrivals), self.times.len(), &mut self.selected);
        &self.selected
    }

    pub(super) fn set_window(&mut self, window: &Aggregate, event_times: &[i64]) {
        let step = window.step();
        let spans = self.times.iter().map(
            #[inline(always)]
            |at| window.span_with(Timestamp::from_micros(*at), |time| floor(time, step)),
        );
        if window.offset_micros > 0 {
            refill(
                &mut self.bounds,
                spans
                    .clone()
                    .map(|span| span.end.map_or(i64::MAX, Timestamp::micros)),
            );
            first_above(&self.bounds, event_times, &mut self.entries);
            raise(&mut self.entries, &self.arrivals);
        } else {
            self.entries.clone_from(&self.arrivals);
        }
        refill(&mut self.bounds, spans.map(|span| span.tail.micros()));
        first_above(&self.bounds, event_times, &mut self.exits);
        raise(&mut self.exits, &self.entries);
    }

    /// How many numbers are in the window at each read time. Here and below, rows whose number is NaN do not count.
    pub(super) fn counts(&mut self, numbers: &[f64]) -> impl Iterator<Item = f64> {
        let terms = numbers.iter().map(|number| i32::from(!number.is_nan()));
        let ranges = self.entries.iter().zip(&self.exits);
        totals(terms.zip(ranges), self.times.len(), &mut self.count_changes).map(f64::from)
    }

    /// The sum of the numbers in the window at each read time.
    pub(super) fn sums(&mut self, numbers: &[f64], format: FixedPoint) -> impl Iterator<Item = f64> {
        let terms = numbers.iter().map(move |number| format.encode(*number));
        let ranges = self.entries.iter().zip(&self.exits);
        totals(terms.zip(ranges), self.times.len(), &mut self.sum_changes).map(move |sum| format.decode(sum))
    }

    /// Selects the newest row in the window at each read time.
    pub(super) fn select_newest(&mut self, numbers: &[f64]) -> &Self {
        let rows = (0_u32..)
            .zip(&self.entries)
            .filter(|(row, _)| !numbers[*row as usize].is_nan());
        newest_rows(rows, self.times.len(), &mut self.selected);
        for (read, selected) in (0..).zip(&mut self.selected) {
            // If the newest row has left, all others have.
            *selected = selected.filter(|row| self.exits[*row as usize] > read);
        }
        self
    }

    /// Selects the row with the highest rank in the window at each read time.
    pub(super) fn select_highest(&mut self, numbers: &[f64], rank: impl Fn(usize) -> i64) -> &Self {
        let entries = &self.entries;
        let exits = &self.exits;
        let rows = (0..numbers.len()).filter(|row| entries[*row] < exits[*row] && !numbers[*row].is_nan());
        refill(&mut self.order, rows.map(|row| row as u32));
        self.order.sort_unstable_by_key(|row| entries[*row as usize]);
        let mut waiting = self.order.iter().copied().peekable();
        self.candidates.clear();
        self.selected.clear();
        for read in 0..self.times.len() as u32 {
            while let Some(row) = waiting.next_if(|row| entries[*row as usize] <= read) {
                self.candidates.push((rank(row as usize), row));
            }
            while self
                .candidates
                .peek()
                .is_some_and(|(_, row)| exits[*row as usize] <= read)
            {
                self.candidates.pop();
            }
            self.selected.push(self.candidates.peek().map(|(_, row)| *row));
        }
        self
    }

    /// Appends a function of each selected row and its read time to `out`; NaN for an empty window.
    pub(super) fn gather(&self, value: impl Fn(usize, i64) -> f64, out: &mut Vec<f64>) {
        let rows = self.selected.iter().zip(&self.times);
        out.extend(rows.map(|(row, at)| row.map_or(f64::NAN, |row| value(row as usize, *at))));
    }
}

fn refill<T>(buffer: &mut Vec<T>, items: impl Iterator<Item = T>) {
    buffer.clear();
    buffer.extend(items);
}

fn raise(indexes: &mut [u32], minimums: &[u32]) {
    indexes
        .iter_mut()
        .zip(minimums)
        .for_each(|(index, minimum)| *index = (*index).max(*minimum));
}

/// For each time, the index of the first bound above it. Both ascend. A branch on their order would be unpredictable, and merging
/// from both ends lets the CPU overlap two steps.
fn first_above(bounds: &[i64], times: &[i64], out: &mut Vec<u32>) {
    out.resize(times.len(), 0);
    let out = &mut out[..times.len()];
    let mut rows = 0..times.len();
    let mut reads = 0..bounds.len();
    while rows.start + 1 < rows.end && reads.start < reads.end {
        (out[rows.start], out[rows.end - 1]) = (reads.start as u32, reads.end as u32);
        let first_is_above = bounds[reads.start] > times[rows.start];
        let last_is_above = bounds[reads.end - 1] > times[rows.end - 1];
        rows = rows.start + usize::from(first_is_above)..rows.end - usize::from(!last_is_above);
        reads = reads.start + usize::from(!first_is_above)..reads.end - usize::from(last_is_above);
    }
    // At most one row is left, or no bound.
    if let Some(time) = times.get(rows.start) {
        out[rows].fill((reads.start + bounds[reads].partition_point(|bound| bound <= time)) as u32);
    }
}

/// At each of `reads` read times, the total of the terms whose range contains it.
fn totals<'r, T: Copy + Default + std::ops::AddAssign + std::ops::SubAssign>(
    terms: impl Iterator<Item = (T, (&'r u32, &'r u32))>,
    reads: usize,
    changes: &mut Vec<T>,
) -> impl Iterator<Item = T> {
    changes.clear();
    changes.resize(reads + 1, T::default());
    let changes = changes.as_mut_slice();
    let mut total = T::default();
    for (term, (entry, exit)) in terms {
        changes[*entry as usize] += term;
        changes[*exit as usize] -= term;
    }
    changes[..reads].iter().map(move |change| {
        total += *change;
        total
    })
}

/// At each of `reads` read times, the last of these ascending rows whose first read time has been reached.
fn newest_rows<'r>(rows: impl Iterator<Item = (u32, &'r u32)>, reads: usize, out: &mut Vec<Option<u32>>) {
    out.clear();
    out.resize(reads + 1, None);
    rows.for_each(|(row, first)| out[*first as usize] = Some(row));
    out.pop();
    let mut newest = None;
    for row in out {
        newest = newest.max(*row);
        *row = newest;
    }
}

/// Equals [`Timestamp::floor_to`]. Dividing floats is several times faster, and below 2^52 never rounds up to an integer.
#[inline]
fn floor(time: Timestamp, step: i64) -> Timestamp {
    if (0..1 << 52).contains(&(time.micros() | step)) {
        Timestamp::from_micros((time.micros() as f64 / step as f64) as i64 * step)
    } else {
        time.floor_to(step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_counts_the_bounds_up_to_each_time() {
        // Every ascending list with up to two copies of each of four numbers.
        let list = |code: u32| -> Vec<i64> {
            (0..8_i64)
                .filter(|bit| (code >> bit) & 1 == 1)
                .map(|bit| bit / 2)
                .collect()
        };
        let mut found = Vec::new();
        for code in 0..1_u32 << 16 {
            let bounds = list(code);
            let times = list(code >> 8);
            first_above(&bounds, &times, &mut found);
            let count = |time: &i64| bounds.iter().filter(|bound| *bound <= time).count() as u32;
            assert_eq!(found, times.iter().map(count).collect::<Vec<u32>>());
        }
    }
}
