//! Tables with named columns, for the rows of requests and for feature vectors.
//!
//! Invariant: names are unique and all columns have the same length.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

use covey_proto::convert::table;
use covey_proto::v1::Table;
use covey_state::{Timestamp, Value};

use crate::error::Failure;
use crate::service_plan::ServicePlan;

/// Rows with named columns, stored by column.
#[derive(Debug, Clone, Default)]
pub struct TableRows {
    /// A tensor's column names are generated lazily.
    names: OnceLock<Vec<String>>,
    /// The name of the tensor; empty if the columns have names of their own.
    tensor: String,
    /// The plan whose names the columns have, if they are its features.
    plan: Option<Arc<ServicePlan>>,
    columns: Vec<Vec<Value>>,
    rows: usize,
}

impl PartialEq for TableRows {
    fn eq(&self, other: &Self) -> bool {
        self.names() == other.names() && self.columns == other.columns && self.rows == other.rows
    }
}

impl TableRows {
    /// Creates a table from columns with unique names and equal lengths. `field` is the path of the table in errors.
    pub fn new(field: &str, names: Vec<String>, columns: Vec<Vec<Value>>) -> Result<Self, Failure> {
        let rows = columns.first().map_or(0, Vec::len);
        let mut seen = HashSet::with_capacity(names.len().saturating_sub(1));
        for (name, column) in names.iter().zip(&columns) {
            if column.len() != rows {
                let reason = format!(
                    "column `{name}` has {} values, the first one has {rows}",
                    column.len()
                );
                return Err(Failure::invalid(field, reason));
            }
            if names.len() > 1 && !seen.insert(name) {
                return Err(Failure::invalid(field, format!("column `{name}` is given twice")));
            }
        }
        Ok(Self {
            columns,
            rows,
            ..Self::with_names(names)
        })
    }

    /// A table of a tensor's columns, which are named by index, as in `input[3]`.
    pub fn from_tensor(tensor: String, columns: Vec<Vec<Value>>) -> Self {
        Self {
            rows: columns.first().map_or(0, Vec::len),
            names: OnceLock::new(),
            tensor,
            plan: None,
            columns,
        }
    }

    /// A table of the features that were read with a plan. It shares the plan's names.
    pub fn from_plan(plan: Arc<ServicePlan>, columns: Vec<Vec<Value>>) -> Self {
        Self {
            rows: columns.first().map_or(0, Vec::len),
            plan: Some(plan),
            columns,
            ..Self::default()
        }
    }

    /// A table with these names and no columns yet.
    fn with_names(names: Vec<String>) -> Self {
        Self {
            names: names.into(),
            ..Self::default()
        }
    }

    /// Converts a table from a request. `field` is the path of the table in errors.
    pub fn from_wire(field: &str, wire: Table) -> Result<Self, Failure> {
        let (names, columns) =
            table::from_wire(wire).map_err(|error| Failure::invalid(field, error.to_string()))?;
        Self::new(field, names, columns)
    }

    /// Like `from_wire`, but keeps non-finite numbers, for callers that validate each row separately.
    pub fn from_wire_lenient(field: &str, wire: Table) -> Result<Self, Failure> {
        let (names, columns) = table::from_wire_unchecked(wire);
        Self::new(field, names, columns)
    }

    /// Converts the table for a reply.
    pub fn into_wire(self) -> Table {
        let (names, columns) = self.into_parts();
        table::to_wire(names, columns)
    }

    /// The names and the columns.
    pub fn into_parts(mut self) -> (Vec<String>, Vec<Vec<Value>>) {
        let names = self.names.take().unwrap_or_else(|| self.names().to_vec());
        (names, self.columns)
    }

    /// The rows with these numbers, in this order.
    pub fn select(&self, rows: &[usize]) -> Self {
        let column = |column: &Vec<Value>| rows.iter().map(|row| column[*row].clone()).collect();
        Self {
            columns: self.columns.iter().map(column).collect(),
            rows: rows.len(),
            ..Self::with_names(self.names().to_vec())
        }
    }

    /// A table with `rows` rows that has the rows of this table at `indexes`, and nulls elsewhere.
    pub fn scatter(&self, indexes: &[usize], rows: usize) -> Self {
        let column = |column: &Vec<Value>| {
            let mut scattered = vec![Value::Null; rows];
            for (index, value) in indexes.iter().zip(column) {
                scattered[*index] = value.clone();
            }
            scattered
        };
        Self {
            columns: self.columns.iter().map(column).collect(),
            rows,
            ..Self::with_names(self.names().to_vec())
        }
    }

    /// Maps the values of the named column, if it exists.
    #[must_use]
    pub fn map_column(mut self, name: &str, change: impl Fn(Value) -> Value) -> Self {
        if let Some(position) = self.names().iter().position(|candidate| candidate == name) {
            let column = std::mem::take(&mut self.columns[position]);
            self.columns[position] = column.into_iter().map(change).collect();
        }
        self
    }

    /// Replaces a value of the column at this position.
    pub fn set(&mut self, column: usize, row: usize, value: Value) {
        self.columns[column][row] = value;
    }

    /// Appends a column, which must have a value for each row.
    pub fn with_column(mut self, name: &str, values: Vec<Value>) -> Result<Self, Failure> {
        let mut names = self.names().to_vec();
        names.push(name.to_owned());
        self.columns.push(values);
        Self::new("rows", names, self.columns)
    }

    /// The number of rows.
    pub fn len(&self) -> usize {
        self.rows
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The names of the columns.
    pub fn names(&self) -> &[String] {
        if let Some(plan) = &self.plan {
            return &plan.names;
        }
        let numbers = 0..self.columns.len();
        let name = |number: usize| format!("{}[{number}]", self.tensor);
        self.names.get_or_init(|| numbers.map(name).collect())
    }

    /// The columns, in the order of their names.
    pub fn columns(&self) -> &[Vec<Value>] {
        &self.columns
    }

    /// The column of that name.
    pub fn column(&self, name: &str) -> Option<&[Value]> {
        let position = self.names().iter().position(|candidate| candidate == name)?;
        Some(&self.columns[position])
    }

    /// The named column, checking index `index` first.
    pub fn column_with_hint(&self, name: &str, index: usize) -> Option<&[Value]> {
        match self.names().get(index) {
            Some(candidate) if candidate == name => Some(&self.columns[index]),
            _ => self.column(name),
        }
    }

    /// The column names for an error message.
    pub fn quoted_names(&self) -> String {
        quoted(self.names())
    }
}

/// Formats names for an error message: "`a`, `b`".
pub fn quoted(names: &[impl AsRef<str>]) -> String {
    match names {
        [] => "none".to_owned(),
        names => names
            .iter()
            .map(|name| format!("`{}`", name.as_ref()))
            .collect::<Vec<_>>()
            .join(", "),
    }
}

/// The values of a column as timestamps. Nulls and other types are rejected; the error has the row's number.
pub fn to_timestamps(field: &str, name: &str, column: &[Value]) -> Result<Vec<Timestamp>, Failure> {
    let timestamp = |(row, value): (usize, &Value)| match value {
        Value::Timestamp(at) => Ok(*at),
        other => {
            let found = other
                .data_type()
                .map_or("null".to_owned(), |found| found.to_string());
            Err(Failure::invalid(
                field,
                format!("`{name}` of row {row} must be a timestamp and is {found}"),
            ))
        }
    };
    column.iter().enumerate().map(timestamp).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uneven_and_duplicate_columns_are_rejected() {
        let uneven = TableRows::new(
            "rows",
            vec!["a".into(), "b".into()],
            vec![vec![Value::Null], Vec::new()],
        )
        .unwrap_err();
        assert_eq!(
            uneven.to_string(),
            "rows is invalid: column `b` has 0 values, the first one has 1"
        );
        let repeated =
            TableRows::new("rows", vec!["a".into(), "a".into()], vec![Vec::new(), Vec::new()]).unwrap_err();
        assert_eq!(repeated.to_string(), "rows is invalid: column `a` is given twice");
    }

    #[test]
    fn missing_timestamp_is_reported_with_its_row() {
        let column = [Value::Timestamp(Timestamp::from_micros(1)), Value::Null];
        let error = to_timestamps("rows", "event_time", &column).unwrap_err();
        assert_eq!(
            error.to_string(),
            "rows is invalid: `event_time` of row 1 must be a timestamp and is null"
        );
    }
}
