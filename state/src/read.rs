//! Point-in-time feature reads: the current row as of a timestamp, and aggregates over windows that end at it.
//!
//! Online reads and training use the same functions: an online read is a read as of now, a training read is the same read as of
//! the example's time and of the log index at which the set is built. All of them read only a [`StateReader`].
//!
//! Invariant: an aggregate equals, bit for bit, the one computed directly from the rows in its span.

mod cover;
mod history;
mod known;
mod moment;
mod sums;
mod sweep;
mod walk;
mod window_plan;
mod windows;

use std::ops::ControlFlow;

use crate::catalog::InstalledView;
use crate::entity::EntityKey;
use crate::id::Timestamp;
use crate::key::Key;
use crate::row::{Columns, Row};
use crate::state_reader::{Fault, StateReader};
use crate::tile::{Layout, Tile};
use crate::window::Hop;

pub use self::cover::Cover;
pub(crate) use self::history::event_of;
pub use self::history::rows;
use self::history::{History, typed};
pub(crate) use self::known::Known;
use self::known::Steady;
pub use self::moment::{AsOf, Cutoff, Moment};
pub use self::sums::WindowSums;
pub use self::sweep::{Sweep, VisitSwept};
pub use self::window_plan::WindowPlan;
pub use self::windows::{Windows, aggregates};

/// The entity and the view whose rows are read.
pub type Of<'a> = (&'a EntityKey, &'a InstalledView);

/// Whether a row is still current.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RowStatus {
    /// The row is within its TTL.
    Present,
    /// The row is older than its view's TTL.
    Expired,
}

/// Whether `row` is still current at `at` under a TTL of `ttl_micros`, which is inclusive.
pub fn row_status(row: &Row, ttl_micros: Option<i64>, at: Timestamp) -> RowStatus {
    match ttl_micros {
        Some(ttl) if row.event_time.plus_micros(ttl) < at => RowStatus::Expired,
        Some(_) | None => RowStatus::Present,
    }
}

/// An entity's current row at a point in time: the newest one known by then.
pub fn latest_row(
    view: &dyn StateReader,
    entity: &EntityKey,
    installed: &InstalledView,
    as_of: AsOf,
) -> Result<Option<Row>, Fault> {
    // For a historical read, the newest stored row is rarely the result.
    let is_recent = match as_of.moment {
        Moment::Now(_) => true,
        Moment::Before(_) => as_of.through.is_none(),
        Moment::AsOf(_) => false,
    };
    if is_recent {
        let newest = view.get(&Key::Latest(entity.clone(), installed.id))?;
        let newest: Option<Row> = newest.map(typed).transpose()?;
        if is_current(view, (entity, installed), newest.as_ref(), as_of)? {
            return Ok(newest);
        }
    }
    earlier_row(view, (entity, installed), as_of)
}

/// Whether the entity's newest row, or its absence, is the result at `as_of`. If not, history must be read.
pub fn is_current(
    view: &dyn StateReader,
    of: Of<'_>,
    newest: Option<&Row>,
    as_of: AsOf,
) -> Result<bool, Fault> {
    if newest.is_some_and(|row| !as_of.moment.sees(row) || !as_of.holds(row)) {
        return Ok(false);
    }
    // Another row may have been current then, and may have been replaced since.
    History::new(view, of, (as_of.through, Columns::All)).knew_all_replacements(&Known::new(as_of))
}

/// The row that is current at `as_of`, from history.
fn earlier_row(view: &dyn StateReader, of: Of<'_>, as_of: AsOf) -> Result<Option<Row>, Fault> {
    let newest = match as_of.moment {
        Moment::Now(_) => Timestamp::MAX,
        Moment::AsOf(_) | Moment::Before(_) => as_of.moment.newest(),
    };
    let mut found = None;
    let history = History::new(view, of, (as_of.through, Columns::All));
    history.visit(newest, as_of.moment, &mut |row| {
        found = Some(row.clone());
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// Computes the tile of one hop from history, over the rows that were known.
pub(crate) fn rebuilt_tile(
    view: &dyn StateReader,
    of: Of<'_>,
    place: (Hop, Timestamp),
    layout: &Layout<'_>,
    as_of: AsOf,
) -> Result<Tile, Fault> {
    let history = History::new(view, of, (as_of.through, Columns::All));
    recounted_tile(&history, as_of.moment, place, layout).map(|(_, tile)| tile)
}

/// Like [`rebuilt_tile`], but also returns the range of read times for which the tile is valid.
fn recounted_tile(
    history: &History<'_>,
    moment: Moment,
    (hop, start): (Hop, Timestamp),
    layout: &Layout<'_>,
) -> Result<(Steady, Tile), Fault> {
    let mut tile = Tile::empty(layout);
    let last = start.plus_micros(hop.micros() - 1);
    let steady = history.visit(last, moment, &mut |row| {
        if row.event_time < start {
            return ControlFlow::Break(());
        }
        tile.observe(row, layout);
        ControlFlow::Continue(())
    })?;
    Ok((steady, tile))
}
