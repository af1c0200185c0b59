//! Computes a sparse entity's windows directly from its rows.
//!
//! Such an entity has about one tile per row, and each tile width needs its own scan. The scan for the newest rows is already
//! open, so it continues to the start of the longest window, and aborts if the rows turn out to be dense.
//!
//! Invariant: a scan that was not aborted has aggregated every row between the start of the longest window and the newest rows.

use std::ops::ControlFlow;

use crate::read::cover::Cover;
use crate::row::Row;
use crate::tile::{Layout, Tile};

/// The number of rows scanned regardless of density.
const ROWS_MIN: i64 = 6;
/// The number of additional rows allowed across the longest window.
const SPREAD_ROWS_MAX: i64 = 32;

/// The rows aggregated so far, newest first.
pub(super) struct RowScan<'a> {
    cover: &'a Cover,
    layout: &'a Layout<'a>,
    /// One per part of the cover, allocated at the first row.
    parts: Vec<Tile>,
    rows: i64,
    is_aborted: bool,
}

impl<'a> RowScan<'a> {
    /// Starts a scan over a cover's windows.
    pub(super) const fn new(cover: &'a Cover, layout: &'a Layout<'a>) -> Self {
        Self {
            cover,
            layout,
            parts: Vec::new(),
            rows: 0,
            is_aborted: false,
        }
    }

    /// Adds the next older row, and returns whether to continue.
    pub(super) fn observe(&mut self, row: &Row) -> ControlFlow<()> {
        let starts = &self.cover.starts;
        let started = starts.partition_point(|start| *start <= row.event_time);
        let Some(part) = started.checked_sub(1) else {
            return ControlFlow::Break(());
        };
        let end = self.cover.read_time.at().micros();
        let [scanned, total] = [row.event_time, starts[0]].map(|from| end.saturating_sub(from.micros()));
        self.rows += 1;
        if (self.rows - ROWS_MIN).saturating_mul(total) > SPREAD_ROWS_MAX.saturating_mul(scanned) {
            self.is_aborted = true;
            return ControlFlow::Break(());
        }
        self.parts.resize_with(starts.len(), || Tile::empty(self.layout));
        self.parts[part].observe(row, self.layout);
        ControlFlow::Continue(())
    }

    /// The aggregate for each part of the cover, empty if there were no rows; `None` if aborted.
    pub(super) fn finish(self) -> Option<Vec<Tile>> {
        (!self.is_aborted).then_some(self.parts)
    }
}
