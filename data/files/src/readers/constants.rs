//! Values that hold for all rows of a file: partition values, and the defaults of a table's absent columns.

use covey_values::{DataType, Value};
use serde_json::Value as Json;

use crate::FileReadError;
use crate::batch::Batch;
use crate::options::{FormatOptions, ReadOptions};
use crate::parsing::cell;
use crate::parsing::cell_parser::CellParser;
use crate::parsing::conventions::{Conventions, Notation, notation};
use crate::readers::notes::Notes;
use crate::readers::selection::{ColumnSelection, matches_loosely};

const DIFFERENT: &str = "values that differ from their partition directory read from the file";

/// The partition values of a file.
pub(crate) struct Constants(Vec<Constant>);

struct Constant {
    /// Its name and value in the path.
    source: (String, Json),
    /// Its name in the batch and its typed value, if it is selected.
    selected: Option<(String, Result<Value, FileReadError>)>,
}

impl Constants {
    pub(crate) fn new(options: &ReadOptions, selection: &ColumnSelection) -> Result<Self, FileReadError> {
        let sources: Vec<String> = options.constants.iter().map(|(name, _)| name.clone()).collect();
        let constant = |((source, value), name): (&(String, Value), Option<String>)| Constant {
            source: (source.clone(), cell::to_json(value)),
            selected: name.map(|name| {
                let target = selection.types.get(&name).copied();
                let value = typed(name.as_str(), value, target, &options.format);
                (name, value)
            }),
        };
        let named = options.constants.iter().zip(selection.names(&sources)?);
        Ok(Self(named.map(constant).collect()))
    }

    /// Whether a constant has this name in the batch.
    pub(crate) fn provides(&self, name: &str) -> bool {
        let mut selected = self.0.iter().filter_map(|constant| constant.selected.as_ref());
        selected.any(|(known, _)| known == name)
    }

    /// The names of the constants that are not selected.
    pub(crate) fn ignored(&self) -> impl Iterator<Item = &String> {
        let ignored = self.0.iter().filter(|constant| constant.selected.is_none());
        ignored.map(|constant| &constant.source.0)
    }

    /// Fills the nulls of a batch. The file's own values win, unless a rename explicitly selects the constant instead.
    pub(crate) fn fill(
        &self,
        batch: &mut Batch,
        file_columns: &[String],
        notes: &mut Notes,
    ) -> Result<(), FileReadError> {
        for Constant { source, selected } in &self.0 {
            let is_in_file = |name: &str| file_columns.iter().any(|column| matches_loosely(column, name));
            for cells in batch.raw_rows.values_mut() {
                if cells.get(&source.0).is_none_or(Json::is_null) {
                    cells.insert(source.0.clone(), source.1.clone());
                }
            }
            let Some((name, value)) = selected else { continue };
            if !matches_loosely(&source.0, name) && !is_in_file(&source.0) {
                batch.take(name);
                batch.clear_errors(name);
            }
            let value = match value {
                Ok(value) => value,
                // Such as the directory `event_time=2025-01` around files with exact times.
                Err(_) if batch.column(name).is_some() => continue,
                Err(error) => return Err(error.clone()),
            };
            let position = batch.ensure_column(name);
            for (found, location) in batch.columns[position].iter_mut().zip(&batch.locations) {
                if found.is_null() {
                    found.clone_from(value);
                } else if *found != *value && !matches!(value, Value::Timestamp(_)) {
                    notes.add(DIFFERENT, location.line);
                }
            }
        }
        Ok(())
    }
}

/// Converts a constant to its column's type. Numbers in strings were written by a program, so their dot is decimal.
pub(crate) fn typed(
    name: &str,
    value: &Value,
    target: Option<DataType>,
    options: &FormatOptions,
) -> Result<Value, FileReadError> {
    let mut parser = CellParser::new(&Conventions::ALONE, options);
    let mut column = parser.column(name);
    let converted = match value {
        _ if value.is_null() || value.data_type() == target => Ok(value.clone()),
        Value::String(text) if notation(target) == Notation::Time => column.text(text, target),
        Value::String(text) => cell::parse_with(text, target, &Conventions::CANONICAL),
        Value::Date(_) => column.text(&cell::format_value(value), target),
        other => cell::convert(other, target, &mut column),
    };
    converted.map_err(|reason| {
        FileReadError::new(
            format!("partition value or default of column `{name}`: {reason}"),
            "declare the column with the table's type",
        )
    })
}
