//! Decides whether a new schema version needs a backfill of the stored history.

use covey_state::catalog::backfill::BackfillCursor;
use covey_state::catalog::window::Hop;
use covey_state::catalog::{FeatureView, InstalledView};
use covey_state::entity::EntityKey;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::state_reader::Fault;
use covey_state::rows::tile::Layout;
use covey_state::time_span::DAY;

use crate::draft::Draft;

/// A block expires with its newest row, so it spans at most this fraction of the view's retention, or one day.
const RETENTION_PARTS: i64 = 8;

/// The multiple of event time that a view's blocks do not cross, in microseconds.
pub(crate) fn block_span(view: &FeatureView) -> i64 {
    let span = |retention: i64| (retention / RETENTION_PARTS / DAY).max(1) * DAY;
    view.retention_micros.map_or(i64::MAX, span)
}

/// Starts or restarts the group's backfill if the stored history does not suit `next`.
pub(crate) fn begin(
    draft: &mut Draft<'_>,
    previous: &InstalledView,
    next: &InstalledView,
) -> Result<(), Fault> {
    let before = previous.stored();
    let after = next.stored();
    let mut new_hops = after.hops();
    let is_converted = is_converted(draft, next.id)?;
    new_hops.retain(|hop| !is_converted && !before.hops().contains(hop));
    if new_hops.is_empty()
        && previous.cleared_in() == next.cleared_in()
        && Layout::of(before).shape() == Layout::of(after).shape()
        && block_span(&previous.definition) <= block_span(&next.definition)
    {
        return Ok(());
    }
    let key = Key::Backfill(next.id);
    new_hops.extend(
        draft
            .get::<BackfillCursor>(&key)?
            .into_iter()
            .flat_map(|running| running.new_hops),
    );
    draft.put(key, start(new_hops, false));
    Ok(())
}

pub(crate) fn is_converted(draft: &Draft<'_>, id: ViewId) -> Result<bool, Fault> {
    Ok(draft.view().get(&Key::Columnar(id))?.is_some())
}

/// The beginning of a pass.
pub(crate) const fn start(new_hops: Vec<Hop>, is_second_pass: bool) -> BackfillCursor {
    BackfillCursor {
        new_hops,
        is_second_pass,
        entity: EntityKey(Vec::new()),
        newest: Timestamp::MAX,
    }
}
