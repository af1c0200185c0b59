//! Finds the renames whose source column does not occur in the input.

use crate::readers::selection::{ColumnSelection, matches_loosely};

/// The renames that have not matched a column so far.
#[derive(Debug, Clone)]
pub(crate) struct UnmatchedRenames(Vec<Rename>);

#[derive(Debug, Clone)]
struct Rename {
    from: String,
    to: String,
    /// The number of earlier renames from the same name, each of which takes a column.
    rank: usize,
}

impl UnmatchedRenames {
    /// All renames of a selection, except those that only select a column under its own name.
    pub(crate) fn new(selection: &ColumnSelection) -> Self {
        let renames = selection.renames.iter().enumerate();
        let renames = renames.filter(|(_, (from, to))| from != to);
        let renames = renames.map(|(position, (from, to))| {
            let earlier = selection.renames[..position].iter();
            Rename {
                from: from.clone(),
                to: to.clone(),
                rank: earlier.filter(|(other, _)| matches_loosely(other, from)).count(),
            }
        });
        Self(renames.collect())
    }

    /// Records the columns of a file, or the keys of an object.
    pub(crate) fn see_columns(&mut self, columns: &[String]) {
        self.0.retain(|rename| {
            let matching = columns.iter().filter(|name| matches_loosely(name, &rename.from));
            matching.count() <= rename.rank
        });
    }

    /// Records a nested field.
    pub(crate) fn see_path(&mut self, path: &str) {
        self.0.retain(|rename| rename.from != path);
    }

    /// A sentence for each.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let warning = |Rename { from, to, rank }: &Rename| {
            let fault = match rank {
                0 => "is missing",
                _ => "is missing or already renamed",
            };
            format!("column `{from}` {fault}, so its rename to `{to}` has no effect")
        };
        self.0.iter().map(warning).collect()
    }
}
