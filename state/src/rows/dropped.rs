//! Finds the dropped columns and aggregates of a view that are still stored, although nothing reads them.

use std::collections::BTreeSet;

use crate::catalog::InstalledView;
use crate::catalog::revision::ServiceRevision;
use crate::rows::tile::Layout;

/// Stored features of a view that neither its declaration nor a revision reads.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Dropped {
    /// Positions among the stored columns.
    pub columns: BTreeSet<usize>,
    /// Positions among the stored aggregates.
    pub aggregates: BTreeSet<usize>,
}

impl Dropped {
    /// Those of a view, given the revisions of all services.
    pub fn of<'a>(view: &InstalledView, revisions: impl IntoIterator<Item = &'a ServiceRevision>) -> Self {
        let Some(storage) = &view.storage else {
            return Self::default();
        };
        let name = &view.definition.name;
        let stored = view.stored();
        let mut columns: BTreeSet<usize> = view.columns().map(|(position, _)| position).collect();
        let mut parts = parts_of(view, &[]);
        for revision in revisions {
            let Some(pinned) = revision.views.get(name) else {
                continue;
            };
            let read = revision.features().into_iter().flat_map(|it| it.columns);
            columns.extend(read.filter(|(of, _)| of == name).map(|(_, position)| position));
            for selection in revision.service.views.iter().filter(|it| it.view == *name) {
                parts.extend(parts_of(pinned, &selection.features));
            }
        }
        let layout = Layout::of(stored);
        let is_unread = |position: &usize| {
            let aggregate = &stored.aggregates[*position];
            aggregate.cleared_in.is_none() && layout.part_of(aggregate).is_some_and(|it| !parts.contains(&it))
        };
        columns.extend(&storage.cleared_columns);
        Self {
            columns: (0..stored.columns.len())
                .filter(|it| !columns.contains(it))
                .collect(),
            aggregates: (0..stored.aggregates.len()).filter(is_unread).collect(),
        }
    }

    /// The number of features.
    pub fn count(&self) -> usize {
        self.columns.len() + self.aggregates.len()
    }

    /// Their last names in the view.
    pub fn names(&self, view: &InstalledView) -> Vec<String> {
        let stored = view.stored();
        let columns = self
            .columns
            .iter()
            .map(|it| stored.columns[*it].last_name().to_owned());
        let aggregates = self.aggregates.iter().map(|position| {
            let mut aggregate = stored.aggregates[*position].clone();
            if let Some(column) = stored.column_position(&aggregate.column) {
                stored.columns[column]
                    .last_name()
                    .clone_into(&mut aggregate.column);
            }
            aggregate.name()
        });
        columns.chain(aggregates).collect()
    }
}

/// The tile parts of the declared aggregates with these names, or of all if there are no names.
fn parts_of(view: &InstalledView, names: &[String]) -> BTreeSet<(u8, usize)> {
    let layout = Layout::of(view.stored());
    let declared = view.definition.aggregates.iter();
    let selected = declared.filter(|it| names.is_empty() || names.contains(&it.name()));
    selected.filter_map(|it| layout.part_of(it)).collect()
}
