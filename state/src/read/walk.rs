//! The windows of an entity with few rows, counted from the rows themselves.
//!
//! Such an entity has about one tile for each row, and every width of tiles takes a scan of its own. The scan that finds the newest rows
//! has been begun anyway, so it goes on to the beginning of the longest window, and gives up as soon as the rows prove to be many.
//!
//! Invariant: a walk that was not given up has counted every row between the beginning of the longest window and those of that scan.

use std::ops::ControlFlow;

use crate::read::cover::Cover;
use crate::row::Row;
use crate::tile::{Layout, Tile};

/// So many rows are counted, however near each other they are.
const ROWS_MIN: i64 = 6;
/// So many more rows may be spread over the longest window.
const SPREAD_ROWS_MAX: i64 = 32;

/// The rows that were counted so far, newest first.
pub(super) struct Walk<'a> {
    cover: &'a Cover,
    layout: &'a Layout<'a>,
    /// One for each part of the cover, from the first row on.
    parts: Vec<Tile>,
    rows: i64,
    is_given_up: bool,
}

impl<'a> Walk<'a> {
    /// A walk through the windows of a cover.
    pub(super) const fn new(cover: &'a Cover, layout: &'a Layout<'a>) -> Self {
        Self {
            cover,
            layout,
            parts: Vec::new(),
            rows: 0,
            is_given_up: false,
        }
    }

    /// Counts the next older row, and says whether it wants another one.
    pub(super) fn count(&mut self, row: &Row) -> ControlFlow<()> {
        let begins = &self.cover.begins;
        let begun = begins.partition_point(|begin| *begin <= row.event_time);
        let Some(part) = begun.checked_sub(1) else {
            return ControlFlow::Break(());
        };
        let end = self.cover.moment.at().micros();
        let [passed, whole] = [row.event_time, begins[0]].map(|from| end.saturating_sub(from.micros()));
        self.rows += 1;
        if (self.rows - ROWS_MIN).saturating_mul(whole) > SPREAD_ROWS_MAX.saturating_mul(passed) {
            self.is_given_up = true;
            return ControlFlow::Break(());
        }
        self.parts.resize_with(begins.len(), || Tile::empty(self.layout));
        self.parts[part].observe(row, self.layout);
        ControlFlow::Continue(())
    }

    /// What it has counted in each part of the cover, which is nothing if there was no row; `None` if the rows were too many.
    pub(super) fn finish(self) -> Option<Vec<Tile>> {
        (!self.is_given_up).then_some(self.parts)
    }
}
