//! The entity-independent part of a window read: the requested windows and the view's tile layout.

use std::cell::Cell;

use crate::catalog::InstalledView;
use crate::catalog::window::{Aggregate, Span};
use crate::id::Timestamp;
use crate::machine::state_reader::{Fault, StateReader};
use crate::rows::read::ReadTime;
use crate::rows::read::cover::Cover;
use crate::rows::read::tiling::Tiling;
use crate::rows::tile::{Layout, Tile};
use crate::value::Value;

/// The requested windows of a view, and the metadata to compute them.
pub struct WindowPlan<'a> {
    pub(super) installed: &'a InstalledView,
    /// The tile layout.
    pub(super) layout: Layout<'a>,
    pub(super) tiling: Tiling,
    /// One aggregate for each distinct window length, step and offset.
    pub(super) windows: Vec<&'a Aggregate>,
    pub(super) requested: Vec<Option<Requested<'a>>>,
    /// The positions of the columns that are read.
    pub(super) columns: Vec<usize>,
    /// The allocations of the last sweep's rows, which the next one reuses.
    pub(super) spare_values: Cell<Vec<Vec<Value>>>,
}

pub(super) struct Requested<'a> {
    pub(super) aggregate: &'a Aggregate,
    /// See [`Layout::index_of`].
    part: Option<usize>,
    /// The index in [`WindowPlan::windows`].
    pub(super) window: usize,
}

impl<'a> WindowPlan<'a> {
    /// Plans a read of the aggregates at positions `requested`, and of the newest row's `columns`.
    pub fn new(
        view: &dyn StateReader,
        installed: &'a InstalledView,
        requested: &[usize],
        columns: &[usize],
    ) -> Result<Self, Fault> {
        let aggregate = |position: &usize| installed.stored().aggregates.get(*position);
        let layout = Layout::of(installed.stored()).retain(requested.iter().filter_map(aggregate));
        let mut columns: Vec<usize> = layout.positions().chain(columns.iter().copied()).collect();
        columns.sort_unstable();
        columns.dedup();
        let shape = |it: &'a Aggregate| (it.window_micros, it.step_micros, it.offset_micros, &it.tumbling);
        let mut windows: Vec<&'a Aggregate> = Vec::new();
        let mut request = |aggregate: &'a Aggregate| Requested {
            aggregate,
            part: layout.index_of(aggregate),
            window: windows
                .iter()
                .position(|it| shape(it) == shape(aggregate))
                .unwrap_or_else(|| {
                    windows.push(aggregate);
                    windows.len() - 1
                }),
        };
        let requested = requested
            .iter()
            .map(|it| aggregate(it).map(&mut request))
            .collect();
        Ok(Self {
            installed,
            layout,
            tiling: if windows.is_empty() { Tiling::COLUMNAR } else { Tiling::of(view, installed)? },
            windows,
            requested,
            columns,
            spare_values: Cell::default(),
        })
    }

    /// How far back the windows reach, in microseconds; 0 if there is none.
    pub fn lookback_micros(&self) -> i64 {
        self.windows
            .iter()
            .map(|window| window.offset_micros + window.window_micros)
            .max()
            .unwrap_or(0)
    }

    /// The time ranges of these windows at a read time.
    pub fn cover(&self, read_time: ReadTime) -> Cover {
        let spans = self.windows.iter().map(|window| window.span(read_time.at()));
        let starts = spans.flat_map(|span| span.end.into_iter().chain([span.tail]));
        Cover::new(read_time, starts.collect())
    }

    /// Computes the window values from the sums between a cover's starts.
    pub(super) fn values(&self, cover: &Cover, parts: &mut [Tile]) -> Vec<Value> {
        let at = cover.read_time.at();
        let part = |start: Timestamp| cover.starts.partition_point(|other| *other < start);
        let mut offset_sums = Vec::new();
        for (index, span) in self.windows.iter().map(|window| window.span(at)).enumerate() {
            if let Some(end) = span.end {
                offset_sums.resize(index + 1, Tile::EMPTY);
                let within = &parts[part(span.tail)..part(end)];
                within.iter().for_each(|part| offset_sums[index].merge(part));
            }
        }
        accumulate(parts);
        let parts = &*parts;
        let sum = |window: usize| match self.windows[window].span(at) {
            Span { end: Some(_), .. } => &offset_sums[window],
            Span { tail, .. } => &parts[part(tail)],
        };
        self.values_of(at, sum).collect()
    }

    /// The requested values as of `at`, given the sum of each of [`Self::windows`].
    pub(super) fn values_of<'t>(
        &self,
        at: Timestamp,
        sum: impl Fn(usize) -> &'t Tile,
    ) -> impl Iterator<Item = Value> {
        self.requested.iter().map(move |requested| match requested {
            Some(it) => self.layout.value_at(it.aggregate, it.part, sum(it.window), at),
            None => Value::Null,
        })
    }
}

/// Merges each part with all later ones, so that it spans a whole window.
pub(super) fn accumulate(parts: &mut [Tile]) {
    for index in (1..parts.len()).rev() {
        let (longer, shorter) = parts.split_at_mut(index);
        longer[index - 1].merge(&shorter[0]);
    }
}
