//! Completes decoded columns for a push, so that an incomplete row is rejected alone and not with its whole batch.

use std::collections::BTreeMap;

use covey_files::{BadCell, Batch};
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::Value;
use covey_state::catalog::InstalledView;

use super::{CREATED_TIME, EVENT_TIME};

/// Columns of equal length.
pub struct NamedColumns {
    pub names: Vec<String>,
    /// The columns, in the order of `names`.
    pub columns: Vec<Vec<Value>>,
    /// Their length.
    pub rows: usize,
}

impl NamedColumns {
    /// The column with this name. A missing one is added, with nulls.
    pub fn column(&mut self, name: &str) -> &mut [Value] {
        let position = self.position(name).unwrap_or_else(|| {
            self.names.push(name.to_owned());
            self.columns.push(vec![Value::Null; self.rows]);
            self.names.len() - 1
        });
        &mut self.columns[position]
    }

    /// Adds the missing columns that the view requires, with nulls.
    pub fn add_required(&mut self, view: &InstalledView) {
        self.column(EVENT_TIME);
        for key in &view.join_keys {
            self.column(&key.name);
        }
        for column in view.definition.columns.iter().filter(|column| !column.nullable) {
            let former = view.definition.former_name(column);
            if former.and_then(|name| self.position(name)).is_none() {
                self.column(&column.name);
            }
        }
    }

    /// See [`timed_rows`].
    pub fn timed_rows(&self) -> Vec<bool> {
        timed_rows(|name| Some(&self.columns[self.position(name)?]))
    }

    /// The table to push, in which a missing created time is the row's event time.
    pub fn into_table(mut self) -> Result<TableRows, Failure> {
        if let Some((created, event)) = self.position(CREATED_TIME).zip(self.position(EVENT_TIME)) {
            let mut times = std::mem::take(&mut self.columns[created]);
            for (created, event) in times.iter_mut().zip(&self.columns[event]) {
                if created.is_null() {
                    created.clone_from(event);
                }
            }
            self.columns[created] = times;
        }
        TableRows::new("rows", self.names, self.columns)
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.names.iter().position(|known| known == name)
    }
}

/// Whether each row was given a created time that equals its event time. A missing created time is filled with the event time, and the
/// two cases order versions differently, so call this before [`with_created_times`].
pub fn timed_rows<'a>(column: impl Fn(&str) -> Option<&'a [Value]>) -> Vec<bool> {
    let [created, event] = [CREATED_TIME, EVENT_TIME].map(|name| column(name).unwrap_or_default());
    created
        .iter()
        .zip(event)
        .map(|(created, event)| !created.is_null() && created == event)
        .collect()
}

/// The rows, in which a missing created time is the row's event time.
pub fn with_created_times(table: TableRows) -> Result<TableRows, Failure> {
    if table.column(CREATED_TIME).is_none() {
        return Ok(table);
    }
    let rows = table.len();
    let (names, columns) = table.into_parts();
    NamedColumns { names, columns, rows }.into_table()
}

/// The errors of a batch's invalid cells, by row. They explain a rejection better than the group can, which sees only strings.
pub fn cell_errors(batch: &Batch) -> BTreeMap<usize, String> {
    row_errors(batch.bad_cells.iter())
}

/// The errors of these cells, by row.
pub(super) fn row_errors<'a>(cells: impl Iterator<Item = &'a BadCell>) -> BTreeMap<usize, String> {
    let mut errors: BTreeMap<usize, String> = BTreeMap::new();
    for cell in cells {
        let error = errors.entry(cell.row).or_default();
        let separator = if error.is_empty() { "" } else { "; " };
        *error = format!("{error}{separator}column `{}`: {}", cell.column, cell.reason);
    }
    errors
}
