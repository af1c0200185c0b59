//! The catalog as a replay sees it: with the definitions that it proposes.
//!
//! Invariant: a proposal cannot remove a `pii` mark, and a column that it takes from a stream has the stream's mark.

use covey_state::catalog::InstalledView;
use covey_state::catalog::stream::Field;
use covey_state::jobs::replay::{PROPOSED_REVISION, Replay};

use super::ControlState;

impl ControlState {
    /// A copy with the replay's views, and with its rules service as the revision [`PROPOSED_REVISION`].
    #[must_use]
    pub fn with_proposal(&self, replay: &Replay) -> Self {
        let mut catalog = self.clone();
        let Some(rules) = &replay.rules else {
            return catalog;
        };
        for (name, proposed) in &rules.views {
            if replay.proposed_views.contains_key(name) {
                catalog.views.insert(name.clone(), self.adopt(proposed));
            }
        }
        let revisions = catalog.revisions.entry(rules.service.name.clone()).or_default();
        revisions.insert(PROPOSED_REVISION, rules.clone());
        catalog
    }

    /// A proposed view with the current rows and marks.
    fn adopt(&self, proposed: &InstalledView) -> InstalledView {
        let current = self.views.get(&proposed.definition.name);
        let stream = proposed
            .definition
            .stream
            .as_ref()
            .and_then(|name| self.views.get(name));
        let is_marked = |view: &InstalledView, position: usize| {
            view.stored().columns.get(position).is_some_and(|it| it.pii)
        };
        let mut view = current.map_or_else(|| proposed.clone(), |it| proposed.on_rows_of(it));
        for (position, column) in proposed.columns() {
            let inherits = stream.is_some_and(|stream| {
                let source = stream.source_of(&proposed.definition, column);
                matches!(source, Some((Field::Column(at), _)) if is_marked(stream, at))
            });
            if !inherits && !current.is_some_and(|it| is_marked(it, position)) {
                continue;
            }
            if let Some(declared) = view.definition.column_position(&column.name) {
                view.definition.columns[declared].pii = true;
            }
            if let Some(storage) = &mut view.storage {
                storage.definition.columns[position].pii = true;
            }
        }
        view
    }
}
