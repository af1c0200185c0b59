//! Reads whole files for a client that has no reader of its own, and infers the types of the columns that it does not state.
//!
//! For example, `client.events("orders", "orders.csv", id="id", time="ts")` stages the file on a node. A first pass finds that `amount`
//! is a float and `zip` a string, and a second one returns the rows with those types, as `covey feature push` would read them.
//!
//! Invariant: one invalid row fails the load, possibly after earlier rows were returned. A caller uses none of them until it has ended.

mod evidence;
mod inference;
mod passes;
mod staged;
mod uniqueness;

use std::collections::BTreeMap;

use covey_values::{DataType, Value};

use self::passes::Passes;
pub use self::staged::StagedFiles;
use self::uniqueness::Hashes;
use crate::{Batch, ColumnSelection, ColumnTypes, FileReadError, FormatOptions};

/// The maximum number of columns in the files of a load. Columns without values count, although they are not stored.
pub const FILE_COLUMNS_MAX: usize = 2_000;

/// What the caller knows about the files.
#[derive(Debug, Clone, Default)]
pub struct LoadOptions {
    pub format: FormatOptions,
    /// The types that are not inferred. The files need not have these columns.
    pub types: ColumnTypes,
    /// Columns that are inferred as integers or strings.
    pub keys: Vec<String>,
    /// Columns that identify a row together, if the files have all of them.
    pub unique: Vec<String>,
    /// Columns that must have a value in each row, if the files have them.
    pub required: Vec<String>,
}

/// A column that is returned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadedColumn {
    pub name: String,
    /// `None` if it is not stated, and the column has no values.
    pub data_type: Option<DataType>,
}

/// What a load reports while it runs.
#[derive(Debug)]
pub enum LoadProgress<'a> {
    /// It needs this many bytes of memory from now on.
    Memory(u64),
    /// The next rows, by column. They are reported at least once.
    Rows(&'a [LoadedColumn], Vec<Vec<Value>>),
}

/// The outcome of a load.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoadSummary {
    /// Skipped lines, and choices that may not be intended. They quote no values.
    pub warnings: Vec<String>,
    /// The types that Parquet files have for the stated columns.
    pub own_types: BTreeMap<String, DataType>,
}

/// Why a load has ended early.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error(transparent)]
    Invalid(#[from] FileReadError),
    #[error("the caller has stopped the load")]
    Stopped,
}

/// Reads all files in their order. It blocks, and ends when `report` fails.
///
/// # Errors
/// If a file or one of its rows is invalid.
pub fn load(
    files: &StagedFiles,
    options: &LoadOptions,
    report: &mut dyn FnMut(LoadProgress<'_>) -> Result<(), LoadError>,
) -> Result<LoadSummary, LoadError> {
    let mut passes = Passes::new(files, &options.format, report);
    let (columns, mut summary) = inference::columns(&mut passes, options)?;
    let selection = selection(&columns);
    let checked = options.format.check_columns(&selection.types);
    checked.map_err(|reason| FileReadError::new(reason, "correct the option, or state the column's type"))?;

    let is_keyed = options.unique.iter().all(|it| selection.types.contains_key(it));
    let mut hashes = Hashes::new(if is_keyed { options.unique.as_slice() } else { &[] });
    passes.send(&columns, vec![Vec::new(); columns.len()])?;
    for file in passes.files() {
        let mut pass = passes.open(file, selection.clone())?;
        while let Some(mut batch) = passes.next_valid(&mut pass)? {
            for name in options
                .required
                .iter()
                .filter(|it| selection.types.contains_key(*it))
            {
                require_values(&batch, name).map_err(|error| pass.located(&error))?;
            }
            passes.hold(hashes.bytes_with(batch.rows()))?;
            hashes.add(&batch);
            let rows = batch.rows();
            let take = |column: &LoadedColumn| {
                batch
                    .take(&column.name)
                    .unwrap_or_else(|| vec![Value::Null; rows])
            };
            passes.send(&columns, columns.iter().map(take).collect())?;
        }
        for warning in pass.warnings() {
            if !summary.warnings.contains(&warning) {
                summary.warnings.push(warning);
            }
        }
    }
    hashes.check(&mut passes, &selection)?;
    Ok(summary)
}

/// A column without values is read as floats, for which every marker of a missing value is null.
fn selection(columns: &[LoadedColumn]) -> ColumnSelection {
    let typed = |it: &LoadedColumn| (it.name.clone(), it.data_type.unwrap_or(DataType::Float64));
    ColumnSelection::declared(columns.iter().map(typed).collect(), Vec::new())
}

fn require_values(batch: &Batch, name: &str) -> Result<(), FileReadError> {
    let empty = match batch.column(name) {
        Some(values) => values.iter().position(Value::is_null),
        None => Some(0),
    };
    match empty.and_then(|row| batch.locations.get(row)) {
        Some(location) => Err(FileReadError::new(
            format!("{location}column `{name}` is empty"),
            "fill it, or drop the row",
        )),
        None => Ok(()),
    }
}
