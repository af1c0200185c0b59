//! The expected content of a view: the rows to read, and the values that follow from the input.

use anyhow::{Result, anyhow};
use covey_client::TableBuilder;
use covey_proto::convert::value_unchecked;
use covey_proto::v1;
use covey_state::value::Content;

/// One value. Numbers are compared by their bits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Cell {
    /// No value.
    Null,
    /// A number, a flag or a timestamp, as its bits.
    Bits(u64),
    /// A string.
    Text(String),
}

/// One read with its expected values.
#[derive(Debug, Clone)]
pub(super) struct ExpectedRow {
    /// The entity.
    pub(super) key: String,
    /// The time as of which the row is read; `None` for now.
    pub(super) at: Option<i64>,
    /// The expected values, one for each column.
    pub(super) expected: Vec<Cell>,
}

/// The expected content of a view.
#[derive(Debug)]
pub(super) struct ExpectedView {
    /// The feature service that selects all features of the view.
    pub(super) service: &'static str,
    /// The name of the join key.
    pub(super) key: &'static str,
    /// The names of the features.
    pub(super) columns: Vec<String>,
    /// The index of the column that counts rows, if there is one.
    pub(super) count_column: Option<usize>,
    pub(super) rows: Vec<ExpectedRow>,
}

impl Cell {
    pub(super) const fn number(number: f64) -> Self {
        Self::Bits(number.to_bits())
    }

    /// A number that may be missing.
    pub(super) fn optional_number(number: Option<f64>) -> Self {
        number.map_or(Self::Null, Self::number)
    }

    /// An integer or a timestamp.
    #[allow(clippy::cast_sign_loss)]
    pub(super) const fn integer(number: i64) -> Self {
        Self::Bits(number as u64)
    }

    /// An integer that may be missing.
    pub(super) fn optional_integer(number: Option<i64>) -> Self {
        number.map_or(Self::Null, Self::integer)
    }

    /// A string.
    pub(super) fn text(text: &str) -> Self {
        Self::Text(text.to_owned())
    }

    /// The value as a number of rows; a missing value is 0.
    pub(super) const fn count(&self) -> u64 {
        match self {
            Self::Bits(count) => *count,
            Self::Null | Self::Text(_) => 0,
        }
    }
}

impl From<&v1::Value> for Cell {
    fn from(value: &v1::Value) -> Self {
        match value_unchecked(value.clone()).content() {
            Content::Null => Self::Null,
            Content::Bits(bits) => Self::Bits(bits),
            Content::Text(text) => Self::text(text),
            // The demo has no such columns.
            Content::Bytes(_) => Self::Null,
        }
    }
}

impl ExpectedView {
    /// The keys and the times to request. Without times, the current values are read.
    pub(super) fn request_rows(&self, rows: &[ExpectedRow]) -> (v1::Table, Vec<i64>) {
        let keys = TableBuilder::default()
            .texts(self.key, rows.iter().map(|row| row.key.as_str()))
            .build();
        (keys, rows.iter().filter_map(|row| row.at).collect())
    }

    /// The cells of a response, row by row.
    pub(super) fn cells(&self, table: &v1::Table, rows: usize) -> Result<Vec<Vec<Cell>>> {
        let mut cells = vec![Vec::with_capacity(self.columns.len()); rows];
        for name in &self.columns {
            let found = table.columns.iter().find(|column| column.name == *name);
            let column = found.ok_or_else(|| anyhow!("the reply has no column `{name}`"))?;
            if column.values.len() != rows {
                let given = column.values.len();
                return Err(anyhow!("column `{name}` has {given} values for {rows} rows"));
            }
            for (cells, value) in cells.iter_mut().zip(&column.values) {
                cells.push(Cell::from(value));
            }
        }
        Ok(cells)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_is_converted_by_row_and_must_be_complete() {
        let sheet = ExpectedView {
            service: "s",
            key: "k",
            columns: vec!["v__b".to_owned(), "v__a".to_owned()],
            count_column: None,
            rows: Vec::new(),
        };
        let table = TableBuilder::default()
            .integers("v__a", [Some(1), None])
            .texts("v__b", ["x", "y"])
            .build();
        let cells = sheet.cells(&table, 2).unwrap();
        assert_eq!(cells[0], [Cell::text("x"), Cell::integer(1)]);
        assert_eq!(cells[1], [Cell::text("y"), Cell::Null]);
        assert!(sheet.cells(&table, 3).is_err());
        assert!(sheet.cells(&v1::Table::default(), 2).is_err());
    }
}
