//! Divides a decoded batch among the views of a stream. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_features::push;
use covey_files::Batch;
use covey_state::catalog::InstalledView;

/// What one view takes from a batch.
pub(super) struct ViewBatch {
    pub(super) view: Arc<InstalledView>,
    pub(super) batch: Batch,
    /// For a view of a stream, the events without its join key, by [`covey_files::RowLocation::row`].
    pub(super) skipped: Option<BTreeSet<u64>>,
}

/// One batch for each view.
pub(super) fn divide(views: &[Arc<InstalledView>], batch: &Batch) -> Vec<ViewBatch> {
    let skipped = push::skipped_rows(views, batch.rows(), |name| batch.column(name));
    let mut divided = Vec::with_capacity(views.len());
    for (view, skipped) in views.iter().zip(skipped) {
        let rows = batch.locations.iter().zip(skipped);
        let skipped = rows.filter_map(|(location, is_skipped)| is_skipped.then_some(location.row));
        divided.push(ViewBatch {
            view: Arc::clone(view),
            batch: project(view, batch),
            skipped: Some(skipped.collect()),
        });
    }
    divided
}

/// The columns of a batch that a view takes, with their errors.
pub(in crate::sources) fn project(view: &InstalledView, batch: &Batch) -> Batch {
    let names = view.definition.event_field_names(&view.join_keys);
    let columns = batch.names.iter().zip(&batch.columns);
    let columns = columns.filter(|(name, _)| names.contains(&name.as_str()));
    let bad_cells = batch.bad_cells.iter();
    let bad_cells = bad_cells.filter(|cell| names.contains(&cell.column.as_str()));
    Batch {
        names: columns.clone().map(|(name, _)| name.clone()).collect(),
        columns: columns.map(|(_, values)| values.clone()).collect(),
        locations: batch.locations.clone(),
        bad_cells: bad_cells.cloned().collect(),
        bad_rows: batch.bad_rows.clone(),
        raw_rows: batch.raw_rows.clone(),
    }
}

/// Whether two attempts at a batch split it alike for every view that both write to. Each is described by words: first what all
/// views share, then `ID.VERSION` for each view of a stream.
pub(in crate::sources) fn is_same_batch(earlier: &str, later: &str) -> bool {
    let mut earlier = earlier.split(' ');
    let mut later = later.split(' ');
    if earlier.next() != later.next() {
        return false;
    }
    let versions: BTreeMap<&str, &str> = earlier.filter_map(|view| view.split_once('.')).collect();
    let mut views = later.filter_map(|view| view.split_once('.'));
    views.all(|(id, version)| versions.get(id).is_none_or(|known| *known == version))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_keeps_its_id_when_views_join_or_leave_but_not_when_one_changes() {
        assert!(is_same_batch("5/ab 1.1 2.1", "5/ab 1.1 3.4"));
        assert!(is_same_batch("ab/5", "ab/5"));
        assert!(!is_same_batch("5/ab 1.1 2.1", "5/ab 1.1 2.2"));
        assert!(!is_same_batch("5/ab 1.1", "6/ab 1.1"));
    }
}
