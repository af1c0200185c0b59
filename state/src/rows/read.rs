//! Point-in-time feature reads: the current row as of a timestamp, and aggregates over windows that end at it.
//!
//! Online reads and training use the same functions: an online read is a read as of now, a training read is the same read as of
//! the example's time and of the log index at which the set is built. All of them read only a [`StateReader`].
//!
//! Invariant: an aggregate equals, bit for bit, the one computed directly from the rows in its span.

mod columnar;
mod cover;
mod history;
mod kept;
mod read_time;
mod row_batch;
mod sums;
mod sweep;
mod tiling;
mod visibility;
mod window_plan;
mod windows;

use std::ops::ControlFlow;

use crate::catalog::InstalledView;
use crate::entity::EntityKey;
use crate::id::Timestamp;
use crate::key::Key;
use crate::machine::state_reader::{Fault, StateReader};
use crate::row::{Columns, Row};

pub use self::columnar::{ColumnarReader, VisitCurrent};
pub use self::cover::Cover;
pub use self::cover::Segment;
pub use self::history::event_of;
use self::history::{History, typed};
pub use self::history::{Scan, row_batches, rows};
pub use self::kept::KeptValues;
pub use self::read_time::{AsOf, Cutoff, ReadTime};
pub use self::row_batch::RowBatch;
pub use self::sums::WindowSums;
pub use self::sweep::{Sweep, SweepVisitor};
pub use self::tiling::{Tiling, UseTile, scans};
pub(crate) use self::visibility::RowVisibility;
pub use self::window_plan::WindowPlan;
pub use self::windows::{Windows, aggregates};

/// The entity and the view whose rows are read.
pub type RowScope<'a> = (&'a EntityKey, &'a InstalledView);

/// Whether a row is still current.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RowStatus {
    /// The row is within its TTL.
    Present,
    /// The row is older than its view's TTL.
    Expired,
}

/// Whether a value with this event time is still current at `at` under a TTL of `ttl_micros`, which is inclusive.
#[inline]
pub fn row_status(event_time: Timestamp, ttl_micros: Option<i64>, at: Timestamp) -> RowStatus {
    match ttl_micros {
        Some(ttl) if event_time.plus_micros(ttl) < at => RowStatus::Expired,
        Some(_) | None => RowStatus::Present,
    }
}

/// An entity's current row at a point in time: the newest one known by then. If it is sparse, [`KeptValues`] completes it.
pub fn latest_row(
    view: &dyn StateReader,
    entity: &EntityKey,
    installed: &InstalledView,
    as_of: AsOf,
) -> Result<Option<Row>, Fault> {
    // For a historical read, the newest stored row is rarely the result.
    let is_recent = match as_of.read_time {
        ReadTime::Now(_) => true,
        ReadTime::Before(_) | ReadTime::Late(..) => as_of.through.is_none(),
        ReadTime::AsOf(_) => false,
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
    scope: RowScope<'_>,
    newest: Option<&Row>,
    as_of: AsOf,
) -> Result<bool, Fault> {
    let is_visible =
        |row: &Row| as_of.read_time.sees(row) && as_of.includes(row) && as_of.knows_kept_values(row);
    if !newest.is_none_or(is_visible) {
        return Ok(false);
    }
    // Another row may have been current then, and may have been replaced since.
    History::new(view, scope, as_of.through, Columns::All).sees_all_replacements(&RowVisibility::new(as_of))
}

/// The row that is current at `as_of`, from history.
fn earlier_row(view: &dyn StateReader, scope: RowScope<'_>, as_of: AsOf) -> Result<Option<Row>, Fault> {
    let newest = match as_of.read_time {
        ReadTime::Now(_) => Timestamp::MAX,
        ReadTime::AsOf(_) | ReadTime::Before(_) | ReadTime::Late(..) => as_of.read_time.newest(),
    };
    let mut found = None;
    let history = History::new(view, scope, as_of.through, Columns::All);
    history.visit(newest, as_of.read_time, &mut |row| {
        found = Some(row.clone());
        ControlFlow::Break(())
    })?;
    Ok(found)
}
