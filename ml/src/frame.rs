//! A columnar batch of rows: the only form in which data enters this crate.
//!
//! It is not a query engine: it can slice, filter and concatenate rows, and nothing else.
//!
//! Invariants: every column has as many values as the frame has rows; names are unique. Integers, booleans
//! and timestamps arrive as floats; a missing number is NaN and a missing string is `None`.

pub mod strings;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use strings::StringValues;

/// The kind of values a column holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ValueKind {
    /// Numbers, NaN where missing.
    Float,
    /// Strings, `None` where missing.
    Text,
}

impl fmt::Display for ValueKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            ValueKind::Float => "float",
            ValueKind::Text => "text",
        })
    }
}

/// The values of one column, one per row.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ColumnValues {
    /// Numbers. NaN and the infinities count as missing wherever a feature is read.
    Float(Vec<f64>),
    /// Strings.
    Text(StringValues),
}

impl ColumnValues {
    /// Number of values.
    pub fn len(&self) -> usize {
        match self {
            ColumnValues::Float(values) => values.len(),
            ColumnValues::Text(values) => values.len(),
        }
    }

    /// Whether there are no values.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn kind(&self) -> ValueKind {
        match self {
            ColumnValues::Float(_) => ValueKind::Float,
            ColumnValues::Text(_) => ValueKind::Text,
        }
    }

    /// Creates an empty column of the same kind with capacity for `rows` values.
    fn with_capacity(&self, rows: usize) -> ColumnValues {
        match self {
            ColumnValues::Float(_) => ColumnValues::Float(Vec::with_capacity(rows)),
            ColumnValues::Text(_) => ColumnValues::Text(StringValues::with_capacity(rows)),
        }
    }

    fn slice(&self, range: Range<usize>) -> ColumnValues {
        match self {
            ColumnValues::Float(values) => ColumnValues::Float(values[range].to_vec()),
            ColumnValues::Text(values) => {
                let mut slice = StringValues::default();
                slice.extend_from(values, range);
                ColumnValues::Text(slice)
            }
        }
    }

    fn select(&self, rows: &[usize]) -> ColumnValues {
        let rows = rows.iter().copied();
        match self {
            ColumnValues::Float(values) => ColumnValues::Float(rows.map(|row| values[row]).collect()),
            ColumnValues::Text(values) => ColumnValues::Text(rows.map(|row| values.at(row)).collect()),
        }
    }
}

/// A named column.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Column {
    /// Its name, unique in its frame.
    pub name: String,
    /// One value per row.
    pub values: ColumnValues,
}

impl Column {
    /// A column of numbers, NaN where missing.
    pub fn float(name: impl Into<String>, values: Vec<f64>) -> Column {
        Column {
            name: name.into(),
            values: ColumnValues::Float(values),
        }
    }

    /// A column of strings.
    pub fn text(name: impl Into<String>, values: Vec<Option<String>>) -> Column {
        Column {
            name: name.into(),
            values: ColumnValues::Text(values.into()),
        }
    }
}

/// A batch of rows, column by column.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(try_from = "Vec<Column>", into = "Vec<Column>")]
pub struct Frame {
    columns: Vec<Column>,
    rows: usize,
}

impl TryFrom<Vec<Column>> for Frame {
    type Error = Error;

    fn try_from(columns: Vec<Column>) -> Result<Frame> {
        Frame::new(columns)
    }
}

impl From<Frame> for Vec<Column> {
    fn from(frame: Frame) -> Vec<Column> {
        frame.columns
    }
}

impl AsRef<Frame> for Frame {
    fn as_ref(&self) -> &Frame {
        self
    }
}

impl Frame {
    /// Creates a frame. Columns must have equal lengths and unique names.
    pub fn new(columns: Vec<Column>) -> Result<Frame> {
        let rows = columns.first().map_or(0, |column| column.values.len());
        for column in &columns {
            let actual = column.values.len();
            if actual != rows {
                return Err(Error::ColumnLength {
                    name: column.name.clone(),
                    expected: rows,
                    actual,
                });
            }
        }
        if let Some(name) = find_duplicate(&columns) {
            return Err(Error::DuplicateColumn {
                name: name.to_owned(),
            });
        }
        Ok(Frame { columns, rows })
    }

    pub fn rows(&self) -> usize {
        self.rows
    }

    /// The columns in order.
    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// Looks up a column by name.
    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// Looks up a column by name, trying `position` first. Takes constant time if the hint is correct.
    pub(crate) fn column_near(&self, name: &str, position: usize) -> Result<&Column> {
        let near = self.columns.get(position).filter(|column| column.name == name);
        near.or_else(|| self.column(name))
            .ok_or_else(|| Error::MissingColumn {
                name: name.to_owned(),
            })
    }

    /// The values of the named float column.
    pub fn floats(&self, name: &str) -> Result<&[f64]> {
        self.column_near(name, 0)?.floats()
    }

    /// The values of the named string column.
    pub fn texts(&self, name: &str) -> Result<&StringValues> {
        self.column_near(name, 0)?.texts()
    }

    /// Copies a range of rows.
    pub fn slice(&self, range: Range<usize>) -> Result<Frame> {
        if range.start > range.end || range.end > self.rows {
            return Err(Error::RowRange {
                start: range.start,
                end: range.end,
                rows: self.rows,
            });
        }
        Ok(Frame {
            columns: self.map_values(|values| values.slice(range.clone())),
            rows: range.end - range.start,
        })
    }

    /// The rows selected by a mask. Borrows the frame if all rows are selected.
    pub fn filter(&self, mask: &[bool]) -> Result<Cow<'_, Frame>> {
        if mask.len() != self.rows {
            return Err(Error::Shape {
                what: "row mask",
                expected: self.rows,
                actual: mask.len(),
            });
        }
        let rows = mask.iter().filter(|keep| **keep).count();
        if rows == self.rows {
            return Ok(Cow::Borrowed(self));
        }
        let selected: Vec<usize> = (0..mask.len()).filter(|row| mask[*row]).collect();
        Ok(Cow::Owned(Frame {
            columns: self.map_values(|values| values.select(&selected)),
            rows,
        }))
    }

    /// Concatenates frames that have the same columns.
    pub fn concat<F: AsRef<Frame>>(frames: &[F]) -> Result<Frame> {
        let Some(first) = frames.first() else {
            return Ok(Frame::default());
        };
        let rows = frames.iter().map(|frame| frame.as_ref().rows).sum();
        let mut joined = Frame {
            columns: first.as_ref().map_values(|values| values.with_capacity(rows)),
            rows: 0,
        };
        for frame in frames.iter().map(AsRef::as_ref) {
            for (position, column) in joined.columns.iter_mut().enumerate() {
                let other = frame.column_near(&column.name, position)?;
                match &mut column.values {
                    ColumnValues::Float(values) => values.extend_from_slice(other.floats()?),
                    ColumnValues::Text(values) => values.extend_from(other.texts()?, 0..other.values.len()),
                }
            }
            joined.rows += frame.rows;
        }
        Ok(joined)
    }

    /// A copy in which every value of the named columns is missing.
    pub fn with_nulls(&self, names: &BTreeSet<String>) -> Frame {
        let copy = |column: &Column| match (names.contains(&column.name), &column.values) {
            (false, _) => column.clone(),
            (true, ColumnValues::Float(_)) => Column::float(column.name.clone(), vec![f64::NAN; self.rows]),
            (true, ColumnValues::Text(_)) => Column::text(column.name.clone(), vec![None; self.rows]),
        };
        Frame {
            columns: self.columns.iter().map(copy).collect(),
            rows: self.rows,
        }
    }

    fn map_values(&self, change: impl Fn(&ColumnValues) -> ColumnValues) -> Vec<Column> {
        let changed = |column: &Column| Column {
            name: column.name.clone(),
            values: change(&column.values),
        };
        self.columns.iter().map(changed).collect()
    }
}

impl Column {
    /// The numbers of this column.
    pub fn floats(&self) -> Result<&[f64]> {
        match &self.values {
            ColumnValues::Float(values) => Ok(values),
            ColumnValues::Text(_) => Err(self.kind_error(ValueKind::Float)),
        }
    }

    /// The strings of this column.
    pub fn texts(&self) -> Result<&StringValues> {
        match &self.values {
            ColumnValues::Text(values) => Ok(values),
            ColumnValues::Float(_) => Err(self.kind_error(ValueKind::Text)),
        }
    }

    /// Checks the column's value kind.
    pub(crate) fn check_kind(&self, expected: ValueKind) -> Result<()> {
        if self.values.kind() == expected {
            return Ok(());
        }
        Err(self.kind_error(expected))
    }

    fn kind_error(&self, expected: ValueKind) -> Error {
        Error::ColumnKind {
            name: self.name.clone(),
            expected,
            actual: self.values.kind(),
        }
    }
}

/// Finds a duplicate column name.
fn find_duplicate(columns: &[Column]) -> Option<&str> {
    /// Up to this many columns, pairwise comparison is faster than sorting.
    const PAIRWISE_MAX: usize = 32;
    if columns.len() <= PAIRWISE_MAX {
        let mut columns = columns
            .iter()
            .enumerate()
            .map(|(index, column)| (&columns[..index], column));
        let is_repeated = |(earlier, column): &(&[Column], &Column)| {
            earlier.iter().any(|earlier| earlier.name == column.name)
        };
        return columns.find(is_repeated).map(|(_, column)| column.name.as_str());
    }
    let mut names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
    names.sort_unstable();
    let pair = names.windows(2).find(|pair| pair[0] == pair[1]);
    pair.map(|pair| pair[0])
}

#[cfg(test)]
mod tests;
