//! What a view's schema means for a [partial push](crate::partial).

use std::collections::BTreeSet;

use crate::catalog::InstalledView;
use crate::partial::Partial;

impl InstalledView {
    /// The marker for the rows of a partial push that omits these stored columns.
    pub fn partial_marker(&self, omitted: &BTreeSet<usize>) -> Partial {
        let positions = 0..self.stored().columns.len();
        Partial {
            written: positions.filter(|it| !omitted.contains(it)).collect(),
            is_sparse: self.definition.event_key.is_empty(),
            kept: Vec::new(),
        }
    }

    /// The schema that validates a partial push: these stored columns are optional, unless they identify the event.
    #[must_use]
    pub fn with_optional(&self, positions: &BTreeSet<usize>) -> Self {
        let mut view = self.clone();
        let stored = view.storage.as_mut();
        let stored = stored.map_or(&mut view.definition, |storage| &mut storage.definition);
        for (position, column) in stored.columns.iter_mut().enumerate() {
            column.nullable |= positions.contains(&position) && !stored.event_key.contains(&column.name);
        }
        view
    }
}
